//! Finds the programs that tests run: third-party ones that `scripts/test-tools` installs below `target/`, and our own.

use std::path::{Path, PathBuf};
use std::process::Command;

pub use test_servers::{repository, tools_dir};

/// Python in the virtual environment with the client libraries.
pub fn python() -> Command {
    Command::new(tools_dir().join("venv/bin/python"))
}

/// Node.js with access to the npm packages.
pub fn node() -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", tools_dir().join("node_modules"));
    command
}

/// The directory of the driver for a third-party client library.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

/// A program built by cargo, in the directory of the profile that this executable was built with.
///
/// # Panics
/// When there is none.
pub fn built(name: &str) -> PathBuf {
    let this = std::env::current_exe().expect("the path of this program");
    // Binaries are in that directory, and tests in `build/PACKAGE/HASH/out` below it.
    let found = this.ancestors().skip(1).take(5).map(|dir| dir.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("no {name} near {}: cargo build -p {name}", this.display()))
}
