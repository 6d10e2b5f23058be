"""Kubernetes for a page: the stand-in from the tests of the chart (cluster-tests/helm/lab), with the real Helm.

    kubernetes.py BINARY FOLDER SOCKET

Runs the `kubectl` and `helm` commands of the page's machines (bin/kubectl), as far as pages use them. There is also
`lose-machine -n NAMESPACE POD…`, which destroys the machines of these pods with their disks.
"""

import argparse
import base64
import json
import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

CHECKOUT = Path(__file__).parents[2]
sys.path.insert(0, str(CHECKOUT / "cluster-tests/helm"))

import helm_python as engine
import yaml

from lab.cluster import Cluster
from lab.store import Key, Store

VERSION = "1.33"
PATIENCE_S = 80
# Short times, so that pods are replaced in seconds.
DEFAULTS = {"minReadySeconds": 1, "drain": {"timeoutSeconds": 20}}
PLURALS = {"job": "jobs", "pod": "pods", "pvc": "persistentvolumeclaims"}


def main() -> None:
    binary, folder, path = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
    folder.mkdir()
    cluster = Cluster(folder, binary, VERSION)
    cluster.start()
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    listener.listen()
    print("up", flush=True)
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=_serve, args=(cluster, connection), daemon=True).start()


def _serve(cluster: Cluster, connection: socket.socket) -> None:
    text, streams, _, _ = socket.recv_fds(connection, 65536, 3)
    program, *arguments = json.loads(text)
    try:
        programs = {"kubectl": _kubectl, "helm": _helm, "lose-machine": _lose_machine}
        code = programs[program](cluster, arguments, streams)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the command fails, not the lab
        os.write(streams[2], f"{program}: {type(error).__name__}: {error}\n".encode())
        code = 1
    for stream in streams:
        os.close(stream)
    connection.sendall(str(code).encode())
    connection.close()


def _kubectl(cluster: Cluster, arguments: list[str], streams: list[int]) -> int:
    parser = argparse.ArgumentParser(exit_on_error=False)
    parser.add_argument("-n", dest="namespace", default="default")
    verbs = parser.add_subparsers(dest="verb", required=True)
    execute = verbs.add_parser("exec")
    execute.add_argument("-i", action="store_true")
    execute.add_argument("pod")
    execute.add_argument("-c")
    delete = verbs.add_parser("delete")
    delete.add_argument("kind", choices=PLURALS)
    delete.add_argument("names", nargs="*")
    delete.add_argument("-l", dest="selector")
    delete.add_argument("--wait", default="true")
    delete.add_argument("--force", action="store_true")
    wait = verbs.add_parser("wait")
    wait.add_argument("object")
    wait.add_argument("--for", dest="condition", required=True)
    wait.add_argument("--timeout", required=True)
    logs = verbs.add_parser("logs")
    logs.add_argument("object")
    create = verbs.add_parser("create")
    create.add_argument("kind", choices=["secret"])
    create.add_argument("type", choices=["generic"])
    create.add_argument("name")
    create.add_argument("--from-literal", action="append")

    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:end])
    if options.verb == "exec":
        container = cluster.pod(options.namespace, options.pod).container
        stdin = streams[0] if options.i else subprocess.DEVNULL
        return container.start(arguments[end + 1 :], stdin=stdin, stdout=streams[1], stderr=streams[2]).wait()
    if options.verb == "create":
        pairs = (literal.split("=", 1) for literal in options.from_literal)
        data = {name: base64.b64encode(text.encode()).decode() for name, text in pairs}
        meta = {"name": options.name, "namespace": options.namespace}
        secret = {"kind": "Secret", "apiVersion": "v1", "metadata": meta, "data": data}
        cluster.store.put(Key("secrets", options.namespace, options.name), secret)
        return 0
    if options.verb == "delete":
        return _delete(cluster.store, options)
    kind, _, name = options.object.partition("/")
    key = Key(PLURALS[kind], options.namespace, name)
    if options.verb == "wait":
        return _wait(cluster.store, key, options, streams)
    # For a job, Kubernetes finds its pod.
    pods = [pod for pod in cluster.store.list("pods", options.namespace) if _owner(pod) == (kind, name)]
    os.write(streams[1], cluster.pod(options.namespace, pods[0]["metadata"]["name"]).container.printed())
    return 0


def _delete(store: Store, options: argparse.Namespace) -> int:
    resource = PLURALS[options.kind]
    names = options.names
    if options.selector:
        wanted = dict(term.split("=") for term in options.selector.split(",")).items()
        found = (value["metadata"] for value in store.list(resource, options.namespace))
        names = [meta["name"] for meta in found if wanted <= meta.get("labels", {}).items()]
    keys = [Key(resource, options.namespace, name) for name in names]
    uids = {key: store[key]["metadata"]["uid"] for key in keys}
    for key in keys:
        (store.remove if options.force else store.delete)(key)
    while options.wait == "true" and any(_uid(store.get(key)) == uid for key, uid in uids.items()):
        time.sleep(0.1)
    return 0


def _wait(store: Store, key: Key, options: argparse.Namespace, streams: list[int]) -> int:
    what, name, *value = options.condition.split("=")
    wanted = (name.lower(), value[0].lower() if value else "true")
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        conditions = store[key].get("status", {}).get("conditions", [])
        if what == "condition" and wanted in {(c["type"].lower(), c["status"].lower()) for c in conditions}:
            os.write(streams[1], f"{options.object} condition met\n".encode())
            return 0
        time.sleep(0.1)
    os.write(streams[2], f"error: timed out waiting for the condition on {options.object}\n".encode())
    return 1


def _lose_machine(cluster: Cluster, arguments: list[str], _) -> int:
    _, namespace, *pods = arguments
    for pod in pods:
        cluster.lose_machine(namespace, pod)
    return 0


def _uid(value: dict | None) -> str | None:
    return value["metadata"]["uid"] if value else None


def _owner(pod: dict) -> tuple[str, str] | None:
    references = pod["metadata"].get("ownerReferences")
    return references and (references[0]["kind"].lower(), references[0]["name"])


def _helm(cluster: Cluster, arguments: list[str], streams: list[int]) -> int:
    parser = argparse.ArgumentParser(exit_on_error=False)
    parser.add_argument("verb", choices=["install", "upgrade", "test", "uninstall"])
    parser.add_argument("release")
    parser.add_argument("chart", nargs="?")
    parser.add_argument("-n", dest="namespace", default="default")
    parser.add_argument("--create-namespace", action="store_true")
    parser.add_argument("--reuse-values", action="store_true")
    parser.add_argument("--reset-values", action="store_true")
    parser.add_argument("--wait", action="store_true")
    # The content of the file.
    parser.add_argument("-f", action="append", default=[])
    parser.add_argument("--set", action="append", default=[])
    options = parser.parse_args(arguments)
    chart = str(CHECKOUT / options.chart) if options.chart else ""
    with engine.Config(kubeconfig_path=str(cluster.kubeconfig), namespace=options.namespace) as helm:
        if options.verb == "install":
            place = {"namespace": options.namespace, "create_namespace": options.create_namespace}
            values = _values(DEFAULTS, options)
            helm.install(chart, options.release, values, **place, wait="hookOnly", timeout=PATIENCE_S)
        elif options.verb == "upgrade":
            values = _values(helm.get_values(options.release) if options.reuse_values else DEFAULTS, options)
            wait = "watcher" if options.wait else "hookOnly"
            helm.upgrade(chart, options.release, values, wait=wait, timeout=PATIENCE_S)
        elif options.verb == "test":
            helm.test(options.release)
        else:
            helm.uninstall(options.release)
    os.write(streams[1], f"{options.release}: {options.verb} is done\n".encode())
    return 0


def _values(values: dict, options: argparse.Namespace) -> dict:
    """Merges `-f` and `--set a.b=c` into the values."""
    values = json.loads(json.dumps(values))
    for text in options.f:
        values |= yaml.safe_load(text)
    for assignment in options.set:
        path, _, text = assignment.partition("=")
        *parents, name = path.split(".")
        part = values
        for parent in parents:
            part = part.setdefault(parent, {})
        part[name] = yaml.safe_load(text) if text else ""
    return values


if __name__ == "__main__":
    main()
