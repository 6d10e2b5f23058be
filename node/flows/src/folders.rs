//! The folders of waiting messages: one for each flow that has needed it.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::queue::Queue;

/// What is in the folder of waiting messages, besides that of running flows.
#[derive(Default)]
pub struct Folders {
    /// Of an earlier process. No flow has claimed them yet.
    pub left: HashSet<String>,
    /// Of removed flows. The keeper removes them soon.
    pub leaving: HashMap<Arc<str>, Arc<Queue>>,
}

/// The folder of a flow. Whatever the name is, it is one folder, and neither `.` nor `..`.
pub fn folder_of(flow: &str) -> String {
    let mut folder = String::with_capacity(flow.len());
    for (at, byte) in flow.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || (byte == b'.' && at > 0) {
            folder.push(char::from(byte));
        } else {
            folder.push_str(&format!("%{byte:02x}"));
        }
    }
    folder
}

/// The names of what is in `folder`.
pub fn names_in(folder: &Path) -> HashSet<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Removes what waits for flows that were removed while this node was away.
pub fn remove_all(folders: Vec<PathBuf>) {
    for folder in folders {
        if let Err(error) = std::fs::remove_dir_all(&folder) {
            tracing::warn!(path = %folder.display(), %error, "cannot delete the buffer of a removed flow");
        }
    }
}
