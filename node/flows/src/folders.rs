//! The folders of waiting messages: one for each flow that has needed it.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::FlowIdentity;
use super::queue::Queue;

/// What is in the folder of waiting messages, besides that of running flows.
#[derive(Default)]
pub struct Folders {
    /// Of an earlier process. No flow has claimed them yet.
    pub left: HashSet<String>,
    /// The queues of removed flows, by folder. The keeper removes them soon.
    pub leaving: HashMap<String, Arc<Queue>>,
}

/// The folder of a flow. Whatever the name is, it is one folder, and neither `.` nor `..`.
///
/// It includes the identity, because a node that was down has not seen the removal of the flow's predecessor.
pub fn folder_of(flow: &str, identity: FlowIdentity) -> String {
    let mut folder = String::with_capacity(flow.len());
    for (at, byte) in flow.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || (byte == b'.' && at > 0) {
            folder.push(char::from(byte));
        } else {
            folder.push_str(&format!("%{byte:02x}"));
        }
    }
    match identity {
        // Older releases use these two forms.
        FlowIdentity { id: 0, tenant_retired_ms: 0 } => folder,
        FlowIdentity { id: 0, tenant_retired_ms } => format!("{folder}~{tenant_retired_ms}"),
        FlowIdentity { id, .. } => format!("{folder}@{id}"),
    }
}

/// The names of what is in `folder`.
pub fn names_in(folder: &Path) -> HashSet<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Removes what waits for flows that were removed while this node was away.
pub fn remove_all(folders: Vec<PathBuf>) {
    for folder in folders {
        let path = folder.display();
        let has_files = !names_in(&folder).is_empty();
        match std::fs::remove_dir_all(&folder) {
            Ok(()) if has_files => {
                tracing::warn!(%path, "discarded the buffer of a flow that was removed while this node was down");
            }
            Ok(()) => {}
            Err(error) => tracing::warn!(%path, %error, "cannot delete the buffer of a removed flow"),
        }
    }
}
