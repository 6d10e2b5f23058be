//! Measures `state::State` alone: how long a snapshot delays `apply`.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use cluster::raft::MAX_PACK_COMMANDS;
use cluster_tests::attack::Process;
use cluster_tests::report::{Table, mb, ms};
use state::{Command, Outcome, State};

use super::rig::{Rig, claims, filter, subscribe};

/// Resident memory of a connected client in the state, and of its one subscription there, bytes each.
#[cfg_attr(not(feature = "in-memory"), expect(dead_code, reason = "only `connected` reports it"))]
pub fn connected_bytes(clients: usize, is_persistent: bool) -> [u64; 2] {
    let own = Process(std::process::id());
    let packs = || (0..clients).step_by(MAX_PACK_COMMANDS).map(|n| n..clients.min(n + MAX_PACK_COMMANDS));
    let mut rig = Rig::new(0);
    let mut claimed = vec![Outcome::Ok; clients];
    let before_kb = own.memory_kb();
    for numbers in packs() {
        let outcomes = rig.apply(claims(numbers.clone(), is_persistent));
        claimed[numbers].clone_from_slice(&outcomes);
    }
    let claimed_kb = own.memory_kb();
    for numbers in packs() {
        let command = |number| match is_persistent {
            true => subscribe(number, &claimed[number]),
            false => Command::RouteAdd { filter: filter(number) },
        };
        rig.apply(numbers.map(command).collect());
    }
    [claimed_kb - before_kb, own.memory_kb() - claimed_kb].map(|kb| kb * 1024 / clients as u64)
}

/// Packs applied without a snapshot, for comparison.
const QUIET_ROUNDS: usize = 200;

/// Builds a state of `sessions` and writes a snapshot of it to a file while packs are still applied.
///
/// # Errors
/// When the file fails.
pub fn stall(sessions: usize, table: &mut Table) -> io::Result<()> {
    let own = Process(std::process::id());
    let before_kb = own.memory_kb();
    let mut rig = Rig::new(sessions);
    let session_bytes = (own.memory_kb() - before_kb) * 1024 / sessions as u64;
    table.add("resident memory per session with one subscription", format!("{session_bytes} B"));
    rig.report(table, "state growing");
    for _ in 0..QUIET_ROUNDS {
        rig.visit();
    }
    rig.report(table, "no snapshot");

    let file = tempfile::NamedTempFile::new()?;
    let begun = Instant::now();
    let view = rig.state.freeze();
    table.add("freezing the state for a snapshot", ms(begun.elapsed()));
    let done = AtomicBool::new(false);
    let write = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let begun = Instant::now();
            let mut to = BufWriter::with_capacity(256 << 10, file.as_file());
            let written = view.write(&mut to).and_then(|()| to.flush());
            let written = written.and_then(|()| file.as_file().sync_all());
            drop(view);
            done.store(true, Ordering::Release);
            written.map(|()| begun.elapsed())
        });
        while !done.load(Ordering::Acquire) {
            rig.visit();
        }
        writer.join().expect("the writer ends")
    })?;
    rig.report(table, "during a snapshot");
    table.add("snapshot size", mb(file.as_file().metadata()?.len()));
    table.add("snapshot write, under load", ms(write));
    let begun = Instant::now();
    let read =
        State::read(&mut BufReader::with_capacity(256 << 10, File::open(file.path())?), Arc::default())?;
    table.add("snapshot read", ms(begun.elapsed()));
    assert_eq!(read.counts().persistent_sessions, sessions);
    let begun = Instant::now();
    drop(read);
    table.add("freeing the state", ms(begun.elapsed()));
    Ok(())
}
