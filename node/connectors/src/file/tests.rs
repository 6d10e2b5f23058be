use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use rustix::fs::{CWD, FileType, mknodat};

use super::*;
use crate::Outcome;
use crate::testing::{connector, items};

fn node(folder: &Path) -> Arc<Context> {
    Arc::new(Context { files: Some(folder.to_owned()), ..Context::default() })
}

async fn send(folder: &Path, url: &str, options: &[(&str, &str)], rows: &[&str]) -> Report {
    let lines = connector(url, options).expect(url);
    lines.open(&node(folder)).deliver(&items(rows.iter().copied())).await
}

#[tokio::test]
async fn a_row_is_a_line() {
    let folder = tempfile::tempdir().expect("a folder");
    let rows = [r#"{"t": 1}"#, "{\"t\": \"a\\n\\\"b\"}"];
    for (url, options, expected) in [
        ("file:a.jsonl", vec![], "{\"t\":1}\n{\"t\":\"a\\n\\\"b\"}\n"),
        ("file:x/y/a.txt", vec![("line", "t=${t};"), ("sync", "true")], "t=1;\nt=a \"b;\n"),
        ("file:b c.jsonl", vec![("line", "{\"v\":${t}}")], "{\"v\":1}\n{\"v\":\"a\\n\\\"b\"}\n"),
    ] {
        assert_eq!(send(folder.path(), url, &options, &rows).await, Report::delivered(2), "{url}");
        assert_eq!(send(folder.path(), url, &options, &rows[..1]).await, Report::delivered(1), "{url}");
        let path = folder.path().join(&url["file:".len()..]);
        let text = fs::read_to_string(&path).expect("written");
        let first = expected.split_inclusive('\n').next().expect("a line");
        assert_eq!(text, format!("{expected}{first}"), "{url}");
        assert_eq!(
            fs::metadata(path).expect("a file").permissions().mode() & 0o007,
            0,
            "others cannot read it"
        );
        assert_eq!(connector(url, &options).expect(url).preview(&items(rows)).join("\n") + "\n", expected);
    }
}

#[tokio::test]
async fn half_a_line_stays_alone_and_files_may_be_renamed() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, old) = (folder.path().join("a"), folder.path().join("a.1"));
    fs::write(&path, "{\"t\":0}\n{\"t\":").expect("written");
    let lines = connector("file:a", &[]).expect("it can be used");
    let mut lane = lines.open(&node(folder.path()));
    assert_eq!(lane.deliver(&items([r#"{"t":1}"#])).await, Report::delivered(1));
    fs::rename(&path, &old).expect("renamed");
    assert_eq!(lane.deliver(&items([r#"{"t":2}"#])).await, Report::delivered(1));
    assert_eq!(fs::read_to_string(old).expect("written"), "{\"t\":0}\n{\"t\":\n{\"t\":1}\n");
    assert_eq!(fs::read_to_string(path).expect("written"), "{\"t\":2}\n");
}

#[tokio::test]
async fn nothing_leads_out_of_the_folder() {
    let outside = tempfile::tempdir().expect("a folder");
    let folder = outside.path().join("flows");
    fs::create_dir(&folder).expect("made");
    fs::write(outside.path().join("secret"), "").expect("written");
    symlink("../secret", folder.join("link")).expect("made");
    symlink("..", folder.join("up")).expect("made");
    fs::create_dir(folder.join("sub")).expect("made");
    mknodat(CWD, folder.join("pipe"), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("made");
    for (url, named) in [
        ("file:link", "links"),
        ("file:up/secret", "links"),
        ("file:sub", "sub: "),
        ("file:pipe", "not a regular file"),
    ] {
        let mut lane = connector(url, &[]).expect(url).open(&node(&folder));
        let why = lane.check().await.expect_err(url);
        assert!(why.contains(named), "{url}: {why}");
        assert_eq!(lane.deliver(&items(["{}"])).await, Report::new(1).unavailable(why, None));
    }
    assert_eq!(fs::read(outside.path().join("secret")).expect("there"), b"");
    for (url, options) in [
        ("file:", vec![]),
        ("file:/etc/x", vec![]),
        ("file:///x", vec![]),
        ("file:../x", vec![]),
        ("file:a/../../x", vec![]),
        ("file:a/", vec![]),
        ("file:${t}", vec![]),
        ("file:a", vec![("line", "a\nb")]),
        ("file:a", vec![("line", "${secret.x}")]),
        ("file:a", vec![("sync", "yes")]),
        ("file:a", vec![("batch", "1")]),
    ] {
        assert!(connector(url, &options).is_err(), "{url} {options:?}");
    }
}

#[tokio::test]
async fn the_check_needs_files_dir_and_creates_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let lines = connector("file:a/b", &[]).expect("it can be used");
    for node in [Arc::default(), node(&folder.path().join("missing"))] {
        let mut lane = lines.open(&node);
        let why = lane.check().await.expect_err("no folder");
        assert!(why.contains("flows.files_dir"), "{why}");
        assert_eq!(lane.deliver(&items(["{}"])).await, Report::new(1).unavailable(why, None));
    }
    let mut lane = lines.open(&node(folder.path()));
    assert_eq!(lane.check().await, Ok(()));
    assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 0);
    assert_eq!(lane.deliver(&items(["{}"])).await, Report::delivered(1));
    assert_eq!(lane.check().await, Ok(()));
}

#[tokio::test]
async fn a_row_that_expands_too_far_is_rejected_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let large = format!(r#"{{"t": "{}"}}"#, "x".repeat(EXPANSION_MAX_BYTES / 63));
    let rows = [r#"{"t": 1}"#, &large, r#"{"t": 2}"#];
    let report =
        send(folder.path(), "file:a", &[("line", &format!("[{}0]", "${t},".repeat(64)))], &rows).await;
    assert!(matches!(*report.outcomes, [Outcome::Delivered, Outcome::Rejected(_), Outcome::Delivered]));
    let expected = format!("[{}0]\n[{}0]\n", "1,".repeat(64), "2,".repeat(64));
    assert_eq!(fs::read_to_string(folder.path().join("a")).expect("written"), expected);
}

#[test]
fn whole_lines_are_counted_when_the_disk_is_full() {
    /// Takes three bytes at a time, as long as there is room.
    struct Disk(usize);
    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.0).min(3);
            self.0 -= count;
            if count == 0 { Err(ErrorKind::StorageFull.into()) } else { Ok(count) }
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    for (room, lines) in [(0, 0), (4, 0), (5, 1), (9, 1), (10, 2), (14, 2)] {
        let (whole, error) = write_lines(&mut Disk(room), b"1234\n1234\n1234\n").expect_err("no room");
        assert_eq!((whole, error.kind()), (lines, ErrorKind::StorageFull), "{room}");
    }
    assert!(write_lines(&mut Disk(15), b"1234\n1234\n1234\n").is_ok());
}
