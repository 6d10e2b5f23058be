//! Rotation of backup files, for `rookery backup FILE --keep N`.
//!
//! `hour.backup` is the newest backup. Its predecessors are beside it, named `hour.TIME.CLUSTER.backup`. A cluster prunes
//! only its own generations, so an empty cluster that has replaced a lost one never ages out the backups of that one.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use util::env;

use server::backup::Header;

use super::{PARTIAL, folder_of, header_of, shown_time};

/// A partial file that nobody has written to for this long is left over from a killed run.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// Where a new backup went.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Newest,
    /// The newest file belongs to the unrelated cluster `owner`, so the backup is only a generation, at `path`.
    Aside {
        path: PathBuf,
        owner: String,
    },
}

/// The generations of one backup file.
pub(super) struct Generations<'a> {
    pub newest: &'a Path,
    /// How many backups of a cluster to keep, including the new one. At least 1.
    pub keep: usize,
}

impl Generations<'_> {
    /// Moves the verified backup at `new` into place, then prunes old generations. Blocks.
    pub fn store(&self, new: &Path, header: &Header) -> io::Result<Placement> {
        let folder = File::open(folder_of(self.newest))?;
        // Serializes a manual run with a scheduled one. NFS cannot lock a directory, and backups must work there too.
        let _ = folder.lock();
        let stored = self.vacate(header)?;
        let path = match &stored {
            Placement::Newest => self.newest,
            Placement::Aside { path, .. } => path,
        };
        fs::rename(new, path)?;
        // The new backup must be durable before an old one is deleted.
        folder.sync_all()?;
        self.prune(&header.cluster, path)?;
        Ok(stored)
    }

    /// Prunes before a backup is made, so that lowering `keep` helps on a full disk. Blocks.
    pub fn make_room(&self, cluster: &str) -> io::Result<()> {
        match header_of(self.newest) {
            Ok(newest) if newest.cluster == cluster => self.prune(cluster, self.newest),
            // All backups of this cluster are generations then, so one more of them stays.
            _ => Generations { keep: self.keep + 1, ..*self }.prune(cluster, self.newest),
        }
    }

    /// Turns the newest file into a generation, unless an unrelated cluster owns it.
    fn vacate(&self, new: &Header) -> io::Result<Placement> {
        let aside = match header_of(self.newest) {
            Ok(old) if old.shares_lineage(&new.cluster) => self.path_of(&old),
            Ok(old) => return Ok(Placement::Aside { path: self.path_of(new), owner: old.cluster }),
            Err(error) => match error.kind() {
                ErrorKind::NotFound => return Ok(Placement::Newest),
                // A later version may have written it. Under this name it is never pruned.
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::Unsupported => {
                    self.path(new.made_at_ms, "unreadable")
                }
                _ => return Err(error),
            },
        };
        fs::rename(self.newest, aside)?;
        Ok(Placement::Newest)
    }

    /// `added` is exempt even if it looks old, since the clocks of nodes may differ.
    fn prune(&self, cluster: &str, added: &Path) -> io::Result<()> {
        let mut own = Vec::new();
        for entry in fs::read_dir(folder_of(self.newest))? {
            let path = self.newest.with_file_name(entry?.file_name());
            if self.is_abandoned(&path) {
                fs::remove_file(&path)?;
            } else if path != added
                && path.is_file()
                && let Ok(found) = header_of(&path)
                && found.cluster == cluster
                && self.path_of(&found) == path
            {
                own.push((Reverse(found.made_at_ms), path));
            }
        }
        own.sort();
        own.iter().skip(self.keep - 1).try_for_each(|(_, path)| fs::remove_file(path))
    }

    fn is_abandoned(&self, path: &Path) -> bool {
        let cutoff = UNIX_EPOCH + Duration::from_millis(env::wall_ms()).saturating_sub(ABANDONED_AFTER);
        path.extension().is_some_and(|extension| extension == PARTIAL)
            && path.with_extension("").with_extension("") == self.newest
            && fs::metadata(path).and_then(|file| file.modified()).is_ok_and(|modified| modified < cutoff)
    }

    fn path_of(&self, header: &Header) -> PathBuf {
        // Related clusters differ only in the second half of their ids.
        let id: Vec<char> = header.cluster.chars().filter(char::is_ascii_hexdigit).collect();
        self.path(header.made_at_ms, &String::from_iter(&id[id.len().saturating_sub(8)..]))
    }

    fn path(&self, made_at_ms: u64, label: &str) -> PathBuf {
        let time = shown_time(made_at_ms).replace(['-', ':', 'Z'], "");
        let mut name = self.newest.file_stem().unwrap_or_default().to_owned();
        name.push(format!(".{time}.{:03}Z.{label}", made_at_ms % 1_000));
        if let Some(extension) = self.newest.extension() {
            name.push(".");
            name.push(extension);
        }
        self.newest.with_file_name(name)
    }
}

#[cfg(test)]
mod tests {
    use state::{FEATURE_LEVEL, State};
    use tempfile::TempDir;

    use super::*;

    const ORIGINAL: &str = "111111111111111100000000aaaaaaaa";
    const RESTORED: &str = "111111111111111100000000bbbbbbbb";
    const UNRELATED: &str = "222222222222222200000000cccccccc";

    struct Folder(TempDir);

    impl Folder {
        fn new() -> Self {
            Self(tempfile::tempdir().expect("a folder"))
        }

        fn write(&self, name: &str, cluster: &str, second: u64, feature_level: u32) -> Header {
            let (cluster, version) = (cluster.to_owned(), String::new());
            let header = Header { cluster, made_at_ms: second * 1_000, version, feature_level };
            let mut file = File::create(self.0.path().join(name)).expect("a file");
            server::backup::write(&header, &State::default().freeze(), &Default::default(), &mut file)
                .expect("written");
            header
        }

        fn back_up(&self, cluster: &str, second: u64) -> Placement {
            let header = self.write("new", cluster, second, 1);
            let generations = Generations { newest: &self.0.path().join("hour.backup"), keep: 2 };
            generations.store(&self.0.path().join("new"), &header).expect("stored")
        }

        fn names(&self) -> Vec<String> {
            let entries = fs::read_dir(self.0.path()).expect("a folder");
            let mut names: Vec<_> =
                entries.map(|entry| entry.expect("an entry").file_name().display().to_string()).collect();
            names.sort();
            names
        }

        fn newest(&self) -> (String, u64) {
            let header = header_of(&self.0.path().join("hour.backup")).expect("a backup");
            (header.cluster, header.made_at_ms / 1_000)
        }
    }

    #[test]
    fn the_oldest_generations_are_pruned_and_other_files_are_not() {
        let folder = Folder::new();
        let others = ["hour.before-upgrade.backup", "night.19700101T000000.000Z.aaaaaaaa.backup"];
        for name in others {
            folder.write(name, ORIGINAL, 0, 1);
        }
        for second in 1..=4 {
            assert_eq!(folder.back_up(ORIGINAL, second), Placement::Newest);
        }
        let kept = ["hour.19700101T000003.000Z.aaaaaaaa.backup", "hour.backup"];
        assert_eq!(folder.names(), [kept, others].concat());
        assert_eq!(folder.newest(), (ORIGINAL.to_owned(), 4));
    }

    #[test]
    fn an_unrelated_cluster_neither_replaces_nor_prunes_backups() {
        let folder = Folder::new();
        folder.back_up(ORIGINAL, 1);
        folder.back_up(ORIGINAL, 2);
        for second in 3..=6 {
            assert!(
                matches!(folder.back_up(UNRELATED, second), Placement::Aside { owner, .. } if owner == ORIGINAL)
            );
        }
        assert_eq!(folder.newest(), (ORIGINAL.to_owned(), 2));
        let expected = [
            "hour.19700101T000001.000Z.aaaaaaaa.backup",
            "hour.19700101T000005.000Z.cccccccc.backup",
            "hour.19700101T000006.000Z.cccccccc.backup",
            "hour.backup",
        ];
        assert_eq!(folder.names(), expected);
    }

    #[test]
    fn a_restored_cluster_takes_over_the_name_and_keeps_the_backups_of_the_original() {
        let folder = Folder::new();
        folder.back_up(ORIGINAL, 1);
        for second in 2..=5 {
            assert_eq!(folder.back_up(RESTORED, second), Placement::Newest);
        }
        let expected = [
            "hour.19700101T000001.000Z.aaaaaaaa.backup",
            "hour.19700101T000004.000Z.bbbbbbbb.backup",
            "hour.backup",
        ];
        assert_eq!(folder.names(), expected);
    }

    #[test]
    fn making_room_leaves_as_many_backups_as_are_to_be_kept() {
        let folder = Folder::new();
        for (cluster, second) in [(ORIGINAL, 1), (ORIGINAL, 2), (UNRELATED, 3), (UNRELATED, 4)] {
            folder.back_up(cluster, second);
        }
        let generations = Generations { newest: &folder.0.path().join("hour.backup"), keep: 1 };
        generations.make_room(UNRELATED).expect("pruned");
        assert_eq!(folder.names().len(), 3);
        generations.make_room(ORIGINAL).expect("pruned");
        assert_eq!(folder.names(), ["hour.19700101T000004.000Z.cccccccc.backup", "hour.backup"]);
    }

    #[test]
    fn an_unreadable_file_is_kept() {
        for content in [Some(""), Some("not a backup, but longer than its magic number"), None] {
            let folder = Folder::new();
            folder.write("hour.backup", ORIGINAL, 0, FEATURE_LEVEL + 1);
            if let Some(content) = content {
                fs::write(folder.0.path().join("hour.backup"), content).expect("written");
            }
            for second in 1..=4 {
                folder.back_up(ORIGINAL, second);
            }
            assert_eq!(folder.names()[0], "hour.19700101T000001.000Z.unreadable.backup");
        }
    }

    #[test]
    fn only_abandoned_partial_files_are_removed() {
        let folder = Folder::new();
        let create = |name| File::create(folder.0.path().join(name)).expect("a file");
        create("hour.backup.00000001.partial").set_modified(UNIX_EPOCH).expect("a time");
        create("hour.backup.00000002.partial");
        create("night.backup.00000003.partial").set_modified(UNIX_EPOCH).expect("a time");
        folder.back_up(ORIGINAL, 1);
        assert_eq!(
            folder.names(),
            ["hour.backup", "hour.backup.00000002.partial", "night.backup.00000003.partial"]
        );
    }
}
