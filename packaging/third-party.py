#!/usr/bin/env python3
"""Prints the licences and notices of every library in the program, and of the CA certificates in its image. The
licences require that these are distributed with it.

    third-party.py TARGET…    for builds for these targets

Needs the Python packages with which scripts/release builds: ziglang and certifi.
"""

import html
import importlib.metadata
import json
import pathlib
import re
import subprocess
import sys

NAMES = re.compile(r"(licen[cs]e|copying|notice|copyright|unlicense)", re.IGNORECASE)
SUFFIXES = ("", ".md", ".txt", ".mit", ".apache", ".bsd-2-clause", ".bsd-3-clause")
# Build dependencies that hold the source of a C library which is linked into the program.
VENDORED = {"openssl-src"}


def metadata(target):
    command = ["cargo", "metadata", "--locked", "--format-version", "1"]
    command += ["--features", "rookery/otel,rookery/vendored-openssl", "--filter-platform", target]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def contained(tree):
    """The packages that are linked into the program, without those for its build and its tests."""
    packages = {package["id"]: package for package in tree["packages"]}
    nodes = {node["id"]: node for node in tree["resolve"]["nodes"]}
    (root,) = (id for id, package in packages.items() if package["name"] == "rookery")
    seen, left = set(), [root]
    while left:
        id = left.pop()
        if id in seen:
            continue
        seen.add(id)
        for dep in nodes[id]["deps"]:
            is_macro = any("proc-macro" in target["kind"] for target in packages[dep["pkg"]]["targets"])
            if not is_macro and any(kind["kind"] is None for kind in dep["dep_kinds"]):
                left.append(dep["pkg"])
            elif packages[dep["pkg"]]["name"] in VENDORED:
                seen.add(dep["pkg"])
    # Those without a source are our own.
    return [packages[id] for id in seen if packages[id]["source"]]


def texts(package):
    """All files of a package that are about licences."""
    root = pathlib.Path(package["manifest_path"]).parent
    for path in sorted(root.rglob("*")):
        if path.is_file() and NAMES.match(path.name) and path.suffix.lower() in SUFFIXES:
            yield path.relative_to(root), path.read_text(encoding="utf-8", errors="replace").strip()


def of_package(name, end):
    """A file of an installed Python package."""
    for file in importlib.metadata.files(name) or []:
        if str(file).endswith(end):
            return file.locate()
    sys.exit(f"third-party.py: the Python package {name} has no {end}")


def of_tools():
    """The licences of what the build tools add, which no crate lists."""
    sysroot = subprocess.run(["rustc", "--print", "sysroot"], check=True, stdout=subprocess.PIPE, text=True).stdout
    files = {
        "the standard library of Rust": pathlib.Path(sysroot.strip(), "share/doc/rust/COPYRIGHT-library.html"),
        "musl": of_package("ziglang", "ziglang/lib/libc/musl/COPYRIGHT"),
        "ca-certificates.crt, in the image": of_package("certifi", "/LICENSE"),
    }
    for name, path in files.items():
        if not path.is_file():
            sys.exit(f"third-party.py: there is no {path}, the licence of {name}")
        text = path.read_text(encoding="utf-8")
        if path.suffix == ".html":
            text = re.sub(r"\n\s*\n", "\n\n", html.unescape(re.sub(r"<[^>]*>", "", text)))
        yield name, text.strip()


def of_dashboard():
    """The licences of the npm packages that are bundled into the dashboard."""
    root = pathlib.Path(__file__).resolve().parent.parent
    files = {
        "the dashboard's npm packages": "node/ui/dist/ui/licenses.txt",
        # That package has its notices only in its source files.
        "@bufbuild/protobuf, in the dashboard": "packaging/protobuf-es-notice.txt",
    }
    for name, path in files.items():
        yield name, (root / path).read_text(encoding="utf-8").strip()


def main():
    packages = {}
    for target in sys.argv[1:]:
        for package in contained(metadata(target)):
            packages[package["name"], package["version"]] = package
    print("Rookery contains these libraries. Each line is followed, below, by the texts that come with it.\n")
    for (name, version), package in sorted(packages.items()):
        print(f"{name} {version}: {package['license'] or 'see below'}")
    print("\nand the standard library of Rust (MIT OR Apache-2.0) and musl (MIT). The crates rdkafka-sys, openssl-src,")
    print("zstd-sys and libz-sys contain librdkafka (BSD-2-Clause), OpenSSL (Apache-2.0), Zstandard (BSD-3-Clause) and")
    print("zlib (Zlib). The image has the CA certificates that Mozilla trusts (MPL-2.0).")
    print("The dashboard's npm packages are listed at the end.")
    # Print a text once for all packages that share it.
    owners: dict[str, list[str]] = {}
    for (name, version), package in sorted(packages.items()):
        for path, text in texts(package):
            owners.setdefault(text, []).append(f"{name} {version}: {path}")
    for name, text in (*of_tools(), *of_dashboard()):
        owners.setdefault(text, []).append(name)
    for text, names in owners.items():
        print("\n" + "=" * 100)
        print("\n".join(names))
        print("-" * 100)
        print(text)


main()
