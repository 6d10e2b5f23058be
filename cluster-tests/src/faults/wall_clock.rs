//! Steps the wall clock of running nodes, as NTP or an operator does.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use tempfile::TempDir;

use super::disk::run;
use crate::cluster::Node;

/// A wall clock that any number of nodes share. Needs a C compiler, and a dynamically linked binary.
#[derive(Debug)]
pub struct WallClock {
    library: PathBuf,
    offset: File,
    boot_id: PathBuf,
    _dir: TempDir,
}

impl WallClock {
    /// Creates a clock that shows the true time.
    ///
    /// # Errors
    /// When the temporary directory is not writable, or the library does not compile.
    pub fn new() -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let [source, library, path] = ["clock.c", "clock.so", "offset"].map(|name| dir.path().join(name));
        fs::write(&source, include_str!("wall_clock.c"))?;
        let offset = File::create(&path)?;
        offset.write_all_at(&0_i32.to_ne_bytes(), 0)?;
        let define = format!("-DOFFSET_FILE={path:?}");
        let boot_id = dir.path().join("boot_id");
        let define_boot_id = format!("-DBOOT_ID_FILE={boot_id:?}");
        let output = library.to_string_lossy().into_owned();
        run(
            "cc",
            &[
                "-std=gnu23",
                "-O1",
                "-shared",
                "-fPIC",
                &define,
                &define_boot_id,
                "-o",
                &output,
                &source.to_string_lossy(),
                "-ldl",
            ],
        )
        .map_err(io::Error::other)?;
        Ok(WallClock { library, offset, boot_id, _dir: dir })
    }

    /// Makes the node use this clock from its next start.
    pub fn install(&self, node: &mut Node) {
        node.set_variable("LD_PRELOAD", &self.library.to_string_lossy());
    }

    /// Makes nodes that start from now on see a machine that has been rebooted. Its uptime is unaffected.
    pub fn reboot(&self) {
        fs::write(&self.boot_id, format!("{:032x}", crate::wait::wall_ms())).expect("the boot ID is written");
    }

    /// Steps the clock to this many seconds ahead of the true time.
    pub fn set_offset(&self, seconds: i32) {
        self.offset.write_all_at(&seconds.to_ne_bytes(), 0).expect("the offset is written");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::wait::wall_ms;

    #[test]
    fn a_program_sees_the_offset_in_both_directions() {
        let clock = WallClock::new().expect("compiles");
        for offset_s in [7_200, -7_200, 0] {
            clock.set_offset(offset_s);
            let date = Command::new("date").arg("+%s").env("LD_PRELOAD", &clock.library).output();
            let date = String::from_utf8(date.expect("date runs").stdout).expect("text");
            let shown_s: u64 = date.trim().parse().expect("a number");
            let expected_s = (wall_ms() / 1_000).saturating_add_signed(offset_s.into());
            assert!(shown_s.abs_diff(expected_s) < 600, "{shown_s} instead of {expected_s}");
        }
    }
}
