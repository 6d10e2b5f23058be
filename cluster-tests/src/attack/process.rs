//! Measurements of a process from `/proc`.

use std::fs;

#[derive(Clone, Copy, Debug)]
pub struct Process(pub u32);

impl Process {
    /// Resident anonymous memory, kB: `VmRSS` without the pages of the program file, which the system loads and drops
    /// as it likes.
    pub fn memory_kb(self) -> u64 {
        self.status_kb("RssAnon:")
    }

    /// Like [`memory_kb`](Self::memory_kb); `None` if the process has exited.
    pub fn try_memory_kb(self) -> Option<u64> {
        self.try_status_kb("RssAnon:")
    }

    /// The most resident anonymous memory since the last call, kB.
    pub fn take_peak_kb(self) -> u64 {
        let peak_kb = self.status_kb("VmHWM:").saturating_sub(self.status_kb("RssFile:"));
        // 5: begin again.
        fs::write(format!("/proc/{}/clear_refs", self.0), "5").expect("a process of this user");
        peak_kb
    }

    fn status_kb(self, name: &str) -> u64 {
        self.try_status_kb(name).unwrap_or_else(|| panic!("process {} is gone", self.0))
    }

    fn try_status_kb(self, name: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|rest| rest.trim().strip_suffix("kB"));
        number.and_then(|n| n.trim().parse().ok())
    }

    /// CPU seconds used so far.
    pub fn cpu_s(self) -> f64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0));
        let stat = stat.unwrap_or_else(|e| panic!("process {} is gone: {e}", self.0));
        // The name in parentheses may contain anything; utime and stime are the 12th and 13th field after it.
        let (_, fields) = stat.rsplit_once(") ").expect("a name in /proc/PID/stat");
        let ticks: u64 = fields.split(' ').skip(11).take(2).filter_map(|n| n.parse::<u64>().ok()).sum();
        // USER_HZ is 100 on every Linux that Rust runs on.
        ticks as f64 / 100.0
    }

    pub fn descriptors(self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.0)).map_or(0, Iterator::count)
    }
}
