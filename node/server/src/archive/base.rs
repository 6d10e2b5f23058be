//! Streams a backup between blocking code and the archive, a part at a time.

use std::io::{self, Read, Write};

use accounting::{Category, Owner};
use archive::{Archive, Base, Error, Head, OBJECT_BYTES, Result};
use broker::Inspection;
use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;
use tracing::info;
use util::env;

use super::archiver::read_clocks;
use crate::Member;
use crate::backup::{self, Header};

const BLOATED: &str =
    "too much changed during the upload of a base for the leader's memory; add memory or bandwidth";
const PART_MIN_BYTES: u64 = 1 << 20;
/// No process runs in less memory.
const REAL_LIMIT_MIN_BYTES: u64 = 16 << 20;

/// Four parts are in memory at once, beside the old versions that the frozen state keeps. A full node has little room.
fn part_bytes(memory_limit: u64) -> usize {
    match memory_limit {
        // No limit, or that of a simulated node, which encodes inline and cannot wait between two parts.
        0..REAL_LIMIT_MIN_BYTES => OBJECT_BYTES,
        limit => (limit / 256).clamp(PART_MIN_BYTES, OBJECT_BYTES as u64) as usize,
    }
}

/// Uploads the current state, as a base for the log after `head`.
pub(super) async fn upload(member: &Member, archive: &Archive, head: &Head) -> Result<Base> {
    let node = &member.broker.node;
    let (index, state, pin) = member.broker.backlogs.freeze_at_entry().await.map_err(io::Error::other)?;
    let clocks = read_clocks(member);
    let mut base = head.new_base(env::random_u64(), index, clocks.date_ms);
    base.clock_offset_ms = node.is_clock_known().then_some(clocks.offset_ms);
    let header = Header::new(member, &state);
    let mut memory = node.memory.reservation(Category::Log, &Owner::Node);
    let part_bytes = part_bytes(node.memory.usage().limit);
    let (sender, mut parts) = mpsc::channel(1);
    let encode = env::blocking(move || {
        // This also narrows the pin, so that a slow upload does not hold up garbage collection.
        if Inspection::of(&state, &pin)?.missing.records() > 0 {
            return Err(io::Error::other("the leader lacks stored messages, so a base would be incomplete"));
        }
        let mut writer = PartWriter { part: Vec::new(), part_bytes, sender };
        backup::write(&header, state, pin.store(), &mut writer)?;
        writer.send()
    });
    let send = async {
        let all = async {
            while let Some(part) = parts.recv().await {
                // One in flight with its sealed copy, one in the channel, and one being filled.
                memory.resize(4 * part.len() as u64);
                base.bytes += archive.write_part(&base, base.parts, part).await?;
                base.parts += 1;
            }
            Ok(())
        };
        let sent = tokio::select! {
            biased;
            sent = all => sent,
            () = node.views_bloated() => Err(Error::Refused(BLOATED.to_owned())),
        };
        parts.close();
        sent
    };
    let (encoded, sent) = tokio::join!(encode, send);
    if let Err(error) = sent.and(encoded.map_err(Error::Local)) {
        // Otherwise retention deletes the parts, after the next base.
        let _ = archive.abandon(&base).await;
        return Err(error);
    }
    info!(index, bytes = base.bytes, "uploaded a base to the archive");
    Ok(base)
}

struct PartWriter {
    part: Vec<u8>,
    part_bytes: usize,
    sender: mpsc::Sender<Vec<u8>>,
}

impl PartWriter {
    fn send(&mut self) -> io::Result<()> {
        // A simulation runs this inline, where a blocking call would panic even if it need not wait.
        let sent = self.sender.try_send(std::mem::take(&mut self.part));
        match sent {
            Err(mpsc::error::TrySendError::Full(part)) => {
                self.sender.blocking_send(part).map_err(io::Error::other)
            }
            sent => sent.map_err(io::Error::other),
        }
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes {
            self.send()?;
        }
        let room = self.part_bytes - self.part.len();
        // Growing by doubling would overshoot the size of a part.
        self.part.reserve_exact(room);
        self.part.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `load` on a blocking thread, with the contents of the base.
pub(super) async fn download<T: Send + 'static>(
    archive: &Archive,
    base: &Base,
    load: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, parts) = mpsc::channel(1);
    let fetch = async move {
        for part in 0..base.parts {
            if sender.send(archive.part(base, part).await?).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let (fetched, loaded) =
        tokio::join!(fetch, env::blocking(|| load(&mut PartReader { part: Bytes::new(), parts })));
    fetched.and(loaded.map_err(Error::Local))
}

struct PartReader {
    part: Bytes,
    parts: mpsc::Receiver<Bytes>,
}

impl Read for PartReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() {
            self.part = self.parts.blocking_recv().unwrap_or_default();
        }
        (&mut self.part).reader().read(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_in_memory_take_a_small_share_of_the_limit() {
        let base: Vec<u8> = (0..=250).cycle().take(OBJECT_BYTES + 1).collect();
        for limit in [256 << 20, 307 << 20, 1 << 30, 64 << 30] {
            let (sender, mut receiver) = mpsc::channel(16);
            let mut writer = PartWriter { part: Vec::new(), part_bytes: part_bytes(limit), sender };
            base.chunks(100_000).for_each(|chunk| writer.write_all(chunk).unwrap());
            writer.send().unwrap();

            let parts: Vec<Vec<u8>> = std::iter::from_fn(|| receiver.try_recv().ok()).collect();
            let largest = parts.iter().map(Vec::capacity).max().unwrap();
            assert!(largest <= OBJECT_BYTES && 4 * largest as u64 <= limit / 64, "{largest} of {limit}");
            assert!(parts.concat() == base, "the parts differ from the base at a limit of {limit}");
        }
    }
}
