//! Bytes that the first release wrote. Every later build must read them.
//!
//! `node/fixtures/format-1/` has bytes of every stored or sent format, one named item per line in
//! hexadecimal. As long as a format is still written, the output of this build is compared too: a change that
//! would make nodes of two builds misunderstand each other fails here, and needs a new format version or
//! feature level.
//!
//! `ROOKERY_WRITE_FIXTURES=1` rewrites them. Do so only before a format is released.

use std::path::PathBuf;

/// An item's name and its bytes.
pub type Item = (String, Vec<u8>);

/// [`pinned`], for a file in `format-1/`.
pub fn first_format(name: &str, now: &[Item]) -> Vec<Item> {
    pinned(&format!("format-1/{name}"), now)
}

/// Reads the items of a fixture, and asserts that this build writes the same (`now`).
pub fn pinned(name: &str, now: &[Item]) -> Vec<Item> {
    let path = path(name);
    if std::env::var_os("ROOKERY_WRITE_FIXTURES").is_some() {
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        let text: String = now.iter().map(|(name, bytes)| format!("{name} {}\n", hex(bytes))).collect();
        std::fs::write(&path, text).expect("written");
    }
    let kept = read(name);
    for ((kept_name, kept), (now_name, now)) in kept.iter().zip(now) {
        assert_eq!(kept_name, now_name, "{}", path.display());
        assert!(kept == now, "{kept_name} in {}: this build writes other bytes", path.display());
    }
    assert_eq!(kept.len(), now.len(), "{}", path.display());
    kept
}

/// Reads the items of a fixture. `name` is relative to `node/fixtures/`.
pub fn read(name: &str) -> Vec<Item> {
    let path = path(name);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let item = |line: &str| {
        let (name, digits) = line.rsplit_once(' ').expect("a name and bytes");
        (name.to_owned(), unhex(digits))
    };
    text.lines().map(item).collect()
}

fn path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../fixtures").join(name)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}
