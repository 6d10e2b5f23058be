//! A real directory: damage to the files of the index, its compaction, and power loss.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use tempfile::{TempDir, tempdir};

use super::*;
use crate::disk::{Disk as _, Order};

/// The files below `dir`, relative to it.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry")) {
        let name = PathBuf::from(entry.file_name());
        match entry.path().is_dir() {
            true => all.extend(files(&entry.path()).into_iter().map(|file| name.join(file))),
            false => all.push(name),
        }
    }
    all.sort();
    all
}

fn copy(from: &Path, to: &Path, is_copied: impl Fn(&Path) -> bool) {
    for file in files(from).iter().filter(|file| is_copied(file)) {
        fs::create_dir_all(to.join(file).parent().expect("a parent")).expect("a directory");
        fs::copy(from.join(file), to.join(file)).expect("a copy");
    }
}

fn copy_of(dir: &Path) -> TempDir {
    let to = tempdir().expect("a directory");
    copy(dir, to.path(), |_| true);
    to
}

fn with_records(offsets: Range<u64>) -> TempDir {
    let dir = tempdir().expect("a directory");
    write(&in_directory(dir.path()), offsets);
    dir
}

/// The store has these records, and can be written and collected.
fn assert_works(dir: &Path, offsets: Range<u64>) {
    let store = in_directory(dir);
    scrub(&store);
    assert_complete(&store, &needed(offsets.clone()));
    write(&store, offsets.end..offsets.end + 1);
    let all = needed(offsets.start..offsets.end + 1);
    store.collect_all(&all, Compaction::Cheap, false).expect("a collection");
    assert_complete(&store, &all);
}

#[test]
fn a_damaged_index_is_rebuilt_without_a_panic() {
    let intact = with_records(0..60);
    let mut failed = Vec::new();
    for file in files(intact.path()).iter().filter(|file| file.starts_with("index")) {
        let bytes = fs::read(intact.path().join(file)).expect("a file");
        let flipped = |at: usize| {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1 << (at % 8);
            (format!("flipped at {at}"), Some(bytes))
        };
        let truncated = |len: usize| (format!("truncated to {len}"), Some(bytes[..len].to_vec()));
        let places = |count: usize| (0..bytes.len()).step_by(bytes.len().div_ceil(count).max(1));
        let damages = places(4).map(flipped).chain(places(2).map(truncated));
        for (what, damaged) in damages.chain([("deleted".to_owned(), None)]) {
            let dir = copy_of(intact.path());
            let path = dir.path().join(file);
            damaged.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).expect("damage");
            if std::panic::catch_unwind(|| assert_works(dir.path(), 0..60)).is_err() {
                failed.push(format!("{} {what}", file.display()));
            }
        }
    }
    assert_eq!(failed, [""; 0]);
}

#[test]
fn an_index_is_discarded_unopened_if_and_only_if_a_manifest_is_damaged() {
    let intact = with_records(0..60);
    let is_kept = |dir: &Path| Directory::open(dir).is_ok() && dir.join("index").exists();
    assert!(is_kept(intact.path()));
    let keyspaces = files(intact.path()).into_iter().filter(|file| file.ends_with("current"));
    let keyspaces: Vec<_> = keyspaces.collect();
    assert!(!keyspaces.is_empty());
    for current in keyspaces {
        let version = fs::read(intact.path().join(&current)).expect("a file")[0];
        let manifest = current.with_file_name(format!("v{version}"));
        let bytes = fs::read(intact.path().join(&manifest)).expect("a file");
        for at in (0..bytes.len()).step_by(37) {
            let (dir, mut bytes) = (copy_of(intact.path()), bytes.clone());
            bytes[at] ^= 1;
            fs::write(dir.path().join(&manifest), bytes).expect("damage");
            assert!(!is_kept(dir.path()), "{} at {at}", manifest.display());
        }
    }
}

#[test]
fn power_loss_with_an_earlier_or_torn_index_loses_nothing() {
    let dir = with_records(0..100);
    let earlier = copy_of(dir.path());
    let store = in_directory(dir.path());
    write(&store, 100..200);
    store.collect_all(&needed(70..200), Compaction::Thorough, false).expect("a collection");
    drop(store);
    let index = files(dir.path()).into_iter().filter(|file| file.starts_with("index"));
    let index: Vec<_> = index.collect();
    // The first changes of the index have reached the disk, or the last ones; deleted message files are back, or not.
    for written in (0..=index.len()).flat_map(|at| [&index[..at], &index[at..]]) {
        let after = tempdir().expect("a directory");
        copy(earlier.path(), after.path(), |file| file.starts_with("index") || written.len() % 2 == 0);
        copy(dir.path(), after.path(), |file| {
            !file.starts_with("index") || written.iter().any(|w| w == file)
        });
        fs::write(after.path().join("00000000000000ff.tmp"), "half a file").expect("a file");
        assert_works(after.path(), 70..200);
        assert!(!after.path().join("00000000000000ff.tmp").exists());
    }
}

#[test]
fn an_index_that_a_process_died_of_is_not_opened_again() {
    let dir = with_records(0..60);
    fs::write(dir.path().join("index.opening"), "").expect("a marker");
    drop(Directory::open(dir.path()).expect("a directory"));
    assert!(!dir.path().join("index").exists());
    assert_works(dir.path(), 0..60);
}

/// Each round is `(updates, stride, compaction steps)`. An update changes every `stride`th key, and removes some of them.
fn assert_large_index_compacts(rounds: &[(usize, usize, usize)]) {
    // 12 MB, so the index is compacted level by level.
    let keys = || (0..12_000_u32).map(|key| key.to_be_bytes().to_vec());
    let dir = tempdir().expect("a directory");
    let disk = Directory::open(dir.path()).expect("a directory");
    let mut expected: BTreeMap<_, _> = keys().map(|key| (key, Some(vec![0; 1_000]))).collect();
    disk.update(expected.clone().into_iter().collect()).expect("an update");
    let mut version = 0;
    for &(updates, stride, steps) in rounds {
        for _ in 0..updates {
            version += 1;
            let change = |(nth, key)| (key, (nth % 4 != 1).then(|| vec![version; 1_000]));
            let changes: Vec<_> =
                keys().skip(version.into()).step_by(stride).enumerate().map(change).collect();
            expected.extend(changes.clone());
            disk.update(changes).expect("an update");
        }
        for _ in 0..steps {
            disk.compact_index().expect("a compaction");
        }
    }
    let found = disk.scan(&[0], &[0xff], Order::Ascending, usize::MAX).expect("a scan");
    assert!(found.into_iter().eq(expected.into_iter().filter_map(|(key, value)| Some((key, value?)))));
}

#[test]
fn compacting_a_large_index_between_updates_keeps_its_content() {
    // The small updates start a level above the first one's, which then drains. The last update overfills the new level,
    // so its tables move into an empty one.
    assert_large_index_compacts(&[(1, 6, 1), (2, 50, 10), (1, 6, 10)]);
    // fjall's worker compacts too, and no level drains before the next update.
    let mixed = (0..16).map(|round| (1 + round % 5, [6, 50, 9][round % 3], round % 4));
    assert_large_index_compacts(&mixed.collect::<Vec<_>>());
}

#[test]
fn an_empty_store_has_no_index_and_a_closed_one_releases_its_directory() {
    let dir = tempdir().expect("a directory");
    let store = in_directory(dir.path());
    store.collect_all(&needed(0..0), Compaction::Cheap, false).expect("a collection");
    assert_complete(&store, &needed(0..0));
    assert_eq!(files(dir.path()).len(), 0);
    write(&store, 0..10);
    store.close();
    append(&store, 10..11);
    assert!(store.flush().is_err());
    assert_works(dir.path(), 0..10);
}

#[test]
fn linked_files_make_an_independent_store() {
    let (from, to) = (with_records(0..100), tempdir().expect("a directory"));
    let linked = to.path().join("messages");
    link_files(&from.path().join("absent"), &linked).expect("nothing to link");
    // The second time, as after an attempt that was interrupted.
    for _ in 0..2 {
        link_files(from.path(), &linked).expect("links");
    }
    assert_works(&linked, 0..100);
    in_directory(&linked).collect_all(&needed(0..0), Compaction::Cheap, false).expect("a collection");
    assert_works(from.path(), 0..100);
}
