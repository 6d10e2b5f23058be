//! Adds latency to the fsync calls of any program, as a cloud volume does.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tempfile::TempDir;

use super::disk::run;

/// Builds launchers, which exist until this is dropped. Needs a C compiler and Linux 5.5.
#[derive(Debug)]
pub struct SlowDisk {
    dir: TempDir,
    delay: Duration,
}

impl SlowDisk {
    /// # Errors
    /// When the temporary directory is not writable.
    pub fn new(delay: Duration) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("slow_fsync.c"), include_str!("slow_fsync.c"))?;
        Ok(SlowDisk { dir, delay })
    }

    /// Returns a drop-in replacement for `program` in which every fsync and fdatasync takes longer by the delay.
    ///
    /// # Errors
    /// When `program` does not exist, or the launcher does not compile.
    pub fn wrap(&self, program: &Path) -> io::Result<PathBuf> {
        let (source, launcher) =
            (self.dir.path().join("slow_fsync.c"), self.dir.path().join(crate::fresh("slow")));
        let program = format!("-DPROGRAM={:?}", program.canonicalize()?);
        let delay = format!("-DDELAY_NS={}", self.delay.as_nanos());
        let dir = format!("-DDELAY_DIR={:?}", self.dir.path());
        run(
            "cc",
            &[
                "-std=gnu23",
                "-O1",
                &program,
                &delay,
                &dir,
                "-o",
                &launcher.to_string_lossy(),
                &source.to_string_lossy(),
            ],
        )
        .map_err(io::Error::other)?;
        Ok(launcher)
    }

    /// Changes the delay of one running process, also for calls that are already waiting.
    ///
    /// # Errors
    /// When the temporary directory is not writable.
    pub fn set_delay(&self, pid: u32, delay: Duration) -> io::Result<()> {
        let staged = self.dir.path().join(format!("{pid}.new"));
        fs::write(&staged, delay.as_nanos().to_string())?;
        fs::rename(staged, self.dir.path().join(pid.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Instant;

    use super::*;

    #[test]
    fn fsync_and_fdatasync_are_delayed_and_succeed() {
        let disk = SlowDisk::new(Duration::from_millis(200)).expect("a directory");
        let sync = disk.wrap(Path::new("/bin/sync")).expect("compiles");
        for options in [&[][..], &["--data"]] {
            let began = Instant::now();
            assert!(Command::new(&sync).args(options).arg(&sync).status().expect("runs").success());
            assert!(began.elapsed() >= disk.delay, "{options:?}: {:?}", began.elapsed());
        }
    }
}
