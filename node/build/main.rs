//! Passes the commit and the manual to the binary. No library may embed them: every commit or edit of a page would
//! rebuild all crates that depend on it.

mod commit;
mod manual;

use std::path::{Path, PathBuf};
use std::{fs, io};

/// `git archive` replaces this with the commit's hash; see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";

fn main() -> io::Result<()> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets it");
    let root = Path::new(&package).join("..");
    println!("cargo::rerun-if-changed=build");
    for path in commit::watched_paths(&root) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit::find(&root, ARCHIVED_COMMIT).unwrap_or_default());

    // Relocating an unoptimized binary takes longer than most commands, and the tests run thousands.
    let is = |name: &str, value: &str| std::env::var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    for source in manual::SOURCES {
        println!("cargo::rerun-if-changed=../docs/{source}");
    }
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets it"));
    fs::write(out.join("manual.rs"), manual::build(&root, &out)?)
}
