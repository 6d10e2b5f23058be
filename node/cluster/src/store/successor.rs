//! Replaces the content of a data directory, completely or not at all.
//!
//! The new content, the *successor*, is prepared in a subfolder, since the directory itself may be the root of a
//! volume. Then its parts are moved into place one by one. A note is written first. While it exists, the old content
//! is never opened, and the next attempt continues the replacement.
//!
//! `rookery cluster recover` keeps the old content; after an interruption, the operator runs it again. A running node
//! that changes its cluster keeps nothing: the next process that opens the directory completes the replacement.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::DataDir;
use super::error::OpenError;
use super::files::{create_private_dir, remove_if_present, replace_private, sync_dir};
use super::identity::lock;

/// What belongs to a node's membership. The successor has all of these.
const PARTS: [&str; 5] = ["raft", "snapshot", "messages", "cluster.keys", "meta"];
/// Notes on the old log and message store, which do not apply to the new ones.
const NOTES: [&str; 3] = ["raft.mark", "log.incomplete", "messages.budget"];
/// The note of a replacement that keeps nothing of the old content. The note of a recovery is JSON.
const KEEPS_NOTHING: &[u8] = b"keeps nothing";

impl DataDir {
    /// Where the successor is prepared.
    pub fn successor(&self) -> DataDir {
        DataDir(self.0.join("successor"))
    }

    fn note(&self) -> PathBuf {
        self.0.join("successor.note")
    }

    /// Removes what an earlier attempt left that did not reach [`Self::seal_successor`].
    ///
    /// # Errors
    /// I/O errors.
    pub fn clear_successor(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.successor().root()) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
            _ => Ok(()),
        }
    }

    /// Marks the successor as complete: the old content is never opened again. `note` is for the process that may
    /// have to continue the replacement.
    ///
    /// # Errors
    /// I/O errors.
    pub fn seal_successor(&self, note: &[u8]) -> io::Result<()> {
        // If a part were missing, the old one would stay in place.
        create_private_dir(&self.successor().log())?;
        create_private_dir(&self.successor().snapshots())?;
        create_private_dir(&self.successor().messages())?;
        sync_dir(self.successor().root())?;
        replace_private(&self.note(), note)
    }

    /// As [`Self::seal_successor`], but the old content is not kept: the next process that opens the directory
    /// completes the replacement.
    ///
    /// # Errors
    /// I/O errors.
    pub fn seal_replacement(&self) -> io::Result<()> {
        self.seal_successor(KEEPS_NOTHING)
    }

    /// Removes the note after a failed [`Self::seal_replacement`], which may have left it.
    ///
    /// # Errors
    /// I/O errors; the next process that opens the directory may then find either content.
    pub fn unseal_replacement(&self) -> io::Result<()> {
        remove_if_present(&self.note())?;
        sync_dir(&self.0)
    }

    /// The note of a recovery that was sealed but not completed.
    ///
    /// # Errors
    /// I/O errors.
    pub fn sealed_recovery(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.sealed()?.filter(|note| note != KEEPS_NOTHING))
    }

    fn sealed(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.note()) {
            Ok(note) => Ok(Some(note)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Completes a sealed replacement that keeps nothing, and removes a successor that was never sealed. The caller
    /// holds the directory's lock.
    ///
    /// # Errors
    /// I/O errors.
    pub(super) fn finish_replacement(&self) -> io::Result<()> {
        match self.sealed()? {
            Some(_) => self.exchange(&self.successor().0.join("before")),
            None => self.clear_successor(),
        }
    }

    /// Moves the old content to the folder `aside` and the sealed successor into its place. May be called again after
    /// an interruption.
    ///
    /// # Errors
    /// Another process uses the directory; I/O errors.
    pub fn install_successor(&self, aside: &Path) -> Result<(), OpenError> {
        let _lock = lock(&self.lock())?;
        self.exchange(aside).map_err(OpenError::io(&self.0))
    }

    fn exchange(&self, aside: &Path) -> io::Result<()> {
        create_private_dir(aside)?;
        for part in PARTS {
            let (new, here) = (self.successor().0.join(part), self.0.join(part));
            // Already moved.
            if !new.exists() {
                continue;
            }
            if here.exists() {
                fs::rename(&here, aside.join(part))?;
            }
            fs::rename(&new, &here)?;
        }
        for note in NOTES.iter().filter(|note| self.0.join(note).exists()) {
            fs::rename(self.0.join(note), aside.join(note))?;
        }
        sync_dir(aside)?;
        sync_dir(&self.0)?;
        remove_if_present(&self.note())?;
        self.clear_successor()?;
        sync_dir(&self.0)
    }
}

#[cfg(test)]
impl DataDir {
    /// Does the first `renames` renames of a replacement, as if it was interrupted then.
    pub(super) fn begin_exchange(&self, aside: &Path, renames: usize) {
        create_private_dir(aside).expect("a folder");
        let all = PARTS.iter().flat_map(|part| {
            let here = self.0.join(part);
            [(here.clone(), aside.join(part)), (self.successor().0.join(part), here)]
        });
        for (from, to) in all.take(renames).filter(|(from, _)| from.exists()) {
            fs::rename(from, to).expect("renamed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, what: &str) {
        for part in PARTS {
            fs::create_dir_all(root).expect("a folder");
            fs::write(root.join(part), what).expect("written");
        }
    }

    fn read(root: &Path) -> Vec<String> {
        PARTS.iter().map(|part| fs::read_to_string(root.join(part)).unwrap_or_default()).collect()
    }

    #[test]
    fn a_replacement_can_be_interrupted_after_every_rename() {
        for done in 0..=2 * PARTS.len() {
            let root = tempfile::tempdir().expect("a folder");
            let (dir, aside) = (DataDir::new(root.path()), root.path().join("aside"));
            write(dir.root(), "old");
            write(dir.successor().root(), "new");
            replace_private(&dir.note(), b"why").expect("written");
            fs::write(dir.incomplete(), "old").expect("written");
            dir.begin_exchange(&aside, done);
            assert_eq!(dir.sealed_recovery().expect("readable").as_deref(), Some(&b"why"[..]));
            dir.install_successor(&aside).expect("installed");
            assert_eq!(read(dir.root()), ["new"; 5], "after {done} renames");
            assert_eq!(read(&aside), ["old"; 5], "after {done} renames");
            assert_eq!(dir.sealed_recovery().expect("readable"), None);
            assert!(!dir.successor().root().exists() && !dir.incomplete().exists());
        }
    }
}
