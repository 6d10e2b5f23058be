//! Turns measurements into text: quantiles, Markdown tables, and the generated sections of the documentation.

use std::fmt::{self, Display};
use std::io::{self, Seek, Write};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, iter};

use crate::cluster::rookery;
use crate::tools::repository;

/// Samples of the disk's sync time.
const SYNCS: usize = 200;

/// The nearest-rank quantile: the smallest sample that `share` (0 to 1) of all do not exceed. Zero without samples.
pub fn quantile<T: Copy + Default + PartialOrd>(samples: &[T], share: f64) -> T {
    let mut sorted = samples.to_vec();
    sorted.sort_unstable_by(|a, b| a.partial_cmp(b).expect("no sample is NaN"));
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

pub fn median<T: Copy + Default + PartialOrd>(samples: impl IntoIterator<Item = T>) -> T {
    quantile(&Vec::from_iter(samples), 0.5)
}

/// 1234567 as 1,234,567.
pub fn thousands(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1_000), number % 1_000),
    }
}

/// Rounds to about three significant digits: 0.123, 1,234, 12.3k, 1.23M.
pub fn short(value: f64) -> String {
    let (scaled, suffix) = match value {
        1e6.. => (value / 1e6, "M"),
        1e4.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    if scaled >= 100.0 {
        return format!("{}{suffix}", thousands(scaled.round() as u64));
    }
    let unit = 10_f64.powf(2.0 - scaled.abs().max(1e-3).log10().floor());
    format!("{}{suffix}", (scaled * unit).round() / unit)
}

/// The value as [`short`] prints it. A ratio of such values is one that the reader can verify.
pub fn as_printed(value: f64) -> f64 {
    short(value).replace(',', "").replace('k', "e3").replace('M', "e6").parse().expect("a number")
}

pub fn ms(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

pub fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

pub fn mb(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// A Markdown table. Its columns are padded, so that it is readable in a terminal too.
#[derive(Debug)]
pub struct Table(Vec<Vec<String>>);

/// Two columns without headings.
impl Default for Table {
    fn default() -> Self {
        Table::new("", [""])
    }
}

impl Table {
    pub fn new(corner: &str, headings: impl IntoIterator<Item: Display>) -> Self {
        let mut table = Table(Vec::new());
        table.row(corner, headings);
        table
    }

    pub fn row(&mut self, title: impl Display, cells: impl IntoIterator<Item: Display>) {
        self.0.push(iter::once(title.to_string()).chain(cells.into_iter().map(|c| c.to_string())).collect());
    }

    /// Adds a row with a single value.
    pub fn add(&mut self, title: impl Display, value: impl Display) {
        self.row(title, [value]);
    }

    /// Like [`add`](Self::add), and prints the row to stderr at once, so that a long run that fails leaves its results.
    pub fn report(&mut self, title: impl Display, value: impl Display) {
        eprintln!("{title}: {value}");
        self.add(title, value);
    }

    /// Adds a row for each of the usual quantiles.
    pub fn add_times(&mut self, what: &str, times: &[Duration]) {
        for (name, share) in [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)] {
            self.add(format!("{what}: {name} (n = {})", times.len()), ms(quantile(times, share)));
        }
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |column: usize| self.0.iter().map(|row| row[column].chars().count()).fold(2, usize::max);
        let widths: Vec<usize> = (0..self.0[0].len()).map(width).collect();
        let mut rule: Vec<String> = widths.iter().map(|width| format!("{:->width$}", ":")).collect();
        rule[0] = "-".repeat(widths[0]);
        for row in [&self.0[0], &rule].into_iter().chain(&self.0[1..]) {
            write!(f, "| {:1$} |", row[0], widths[0])?;
            row.iter().zip(&widths).skip(1).try_for_each(|(cell, width)| write!(f, " {cell:>width$} |"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Replaces the text between `<!-- NAME -->` and `<!-- end of NAME -->` in a page below `docs/`.
///
/// # Errors
/// When the page cannot be written or has no such section.
pub fn write_section(page: &str, name: &str, text: &str) -> io::Result<()> {
    let path = repository().join("docs").join(page);
    let (old, begin, end) =
        (fs::read_to_string(&path)?, format!("<!-- {name} -->\n"), format!("<!-- end of {name} -->"));
    let parts = old.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)));
    let (before, after) = parts.ok_or_else(|| io::Error::other(format!("{page} has no section {name}")))?;
    fs::write(path, format!("{before}{begin}{}\n\n{end}{after}", text.trim_end()))
}

/// A paragraph that describes the build and the machine. Callers run it after the measurement, so the load average
/// includes the benchmark's own threads.
///
/// # Errors
/// When the temporary directory, which has the nodes' data, is not writable.
pub fn environment() -> io::Result<String> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let field = |path: &str, key: &str| {
        let text = read(path);
        let line = text.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        line.split_once(':').map_or("unknown", |(_, value)| value.trim()).to_owned()
    };
    let mut git = Command::new("git");
    let commit = git.args(["log", "-1", "--format=commit %h of %cs"]).current_dir(repository()).output()?;
    let memory_kib: f64 = field("/proc/meminfo", "MemTotal").trim_end_matches(" kB").parse().unwrap_or(0.0);
    Ok(format!(
        "{}, {}, {} build. {} cores ({}), {:.0} GiB, Linux {};\n\
         4 KiB write + fdatasync: {} (p50); 15-minute load average: {}.\n\n",
        rookery(&["--version"]).stdout.trim().split('+').next().unwrap_or_default(),
        String::from_utf8_lossy(&commit.stdout).trim(),
        if cfg!(debug_assertions) { "debug" } else { "release" },
        std::thread::available_parallelism()?,
        field("/proc/cpuinfo", "model name"),
        memory_kib / 1024.0 / 1024.0,
        read("/proc/sys/kernel/osrelease").trim(),
        ms(sync_time()?),
        read("/proc/loadavg").split(' ').nth(2).unwrap_or("unknown"),
    ))
}

/// Overwrites blocks of an existing file, as the Raft log does.
fn sync_time() -> io::Result<Duration> {
    const BLOCK: [u8; 4096] = [7; 4096];
    let mut file = tempfile::tempfile()?;
    file.write_all(&BLOCK.repeat(SYNCS))?;
    file.sync_all()?;
    file.rewind()?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        let begin = Instant::now();
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        times.push(begin.elapsed());
    }
    Ok(median(times))
}

/// Removes the padding of tables, so that tests can compare rows.
pub fn unpadded(text: &str) -> String {
    text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_use_the_nearest_rank() {
        let samples: Vec<u32> = (1..=100).rev().collect();
        assert_eq!(
            [0.0, 0.5, 0.99, 0.999, 1.0].map(|share| quantile(&samples, share)),
            [1, 50, 99, 100, 100]
        );
        assert_eq!(quantile::<u32>(&[], 0.5), 0);
    }

    #[test]
    fn numbers_are_rounded() {
        let texts = [0.0, 0.12345, -3.0, 1_034.4, 12_345.0, 1_234_567.0].map(short);
        assert_eq!(texts, ["0", "0.123", "-3", "1,034", "12.3k", "1.23M"]);
    }
}
