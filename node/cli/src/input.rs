//! Text files that commands read.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufRead, Read as _};
use std::path::Path;

use util::text::{self, NotText};

use super::exit::{Exit, Failure};
use super::out;

/// Largest file that is read, bytes.
const MAX_BYTES: u64 = 64 << 20;
/// Longest line of a [`LineReader`], bytes.
const LINE_MAX_BYTES: usize = 8 << 20;

/// Reads a text file, or stdin for `-`, in which lines that begin with `#` are comments.
///
/// # Errors
/// It cannot be read, or is not text.
pub fn text(path: &Path) -> Result<String, Failure> {
    let failure = |what: &dyn Display| Failure::new(Exit::Usage, format!("{}: {what}", path.display()));
    let mut file = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().lock().take(MAX_BYTES + 1).read_to_end(&mut file)
    } else {
        let open = std::fs::File::open(path);
        open.and_then(|open| open.take(MAX_BYTES + 1).read_to_end(&mut file))
    };
    read.map_err(|error| failure(&error))?;
    if file.len() as u64 > MAX_BYTES {
        return Err(failure(&format!("is larger than {MAX_BYTES} bytes")));
    }
    text::decode_lines(&file).map(Cow::into_owned).map_err(|error| failure(&error))
}

/// A usage error about lines of a file, given with their numbers.
pub fn usage_error(path: &Path, lines: &[(usize, impl Display)]) -> Failure {
    Failure::new(Exit::Usage, about(path, lines).join("\n"))
}

/// Prints notes about lines of a file.
pub fn note(path: &Path, lines: &[(usize, impl Display)]) {
    about(path, lines).iter().for_each(|line| out::say(line));
}

fn about(path: &Path, lines: &[(usize, impl Display)]) -> Vec<String> {
    lines.iter().map(|(number, what)| format!("{}:{number}: {what}", path.display())).collect()
}

/// Reads UTF-8 or UTF-16 text incrementally, so that it can come from a pipe that stays open.
pub struct LineReader<R> {
    bytes: io::Bytes<R>,
    /// The byte-order mark if the text is UTF-16, otherwise empty.
    bom: &'static [u8],
    newline: &'static [u8],
    lines_read: usize,
}

impl<R: BufRead> LineReader<R> {
    pub fn new(reader: R) -> Self {
        Self { bytes: reader.bytes(), bom: b"", newline: b"\n", lines_read: 0 }
    }

    /// The numbered lines up to the next LF: several if they end in a bare CR, none at the end. Blocks.
    pub fn read(&mut self) -> io::Result<Vec<(usize, String)>> {
        let number = self.lines_read + 1;
        let mut line = self.bom.to_vec();
        for byte in &mut self.bytes {
            line.push(byte?);
            match (number, line.as_slice()) {
                (1, b"\xff\xfe") => (self.bom, self.newline) = (b"\xff\xfe".as_slice(), b"\n\0".as_slice()),
                (1, b"\xfe\xff") => (self.bom, self.newline) = (b"\xfe\xff".as_slice(), b"\0\n".as_slice()),
                _ => {}
            }
            if line.ends_with(self.newline) && line.len().is_multiple_of(self.newline.len()) {
                break;
            }
            if line.len() > LINE_MAX_BYTES {
                return Err(io::Error::other(format!("line {number} exceeds {LINE_MAX_BYTES} bytes")));
            }
        }
        let text = text::decode(&line).map_err(|error| match error {
            NotText::Line(line) => io::Error::other(NotText::Line(self.lines_read + line)),
            NotText::Binary => io::Error::other(error),
        })?;
        let lines: Vec<_> = (number..).zip(text.lines().map(str::to_owned)).collect();
        self.lines_read += lines.len();
        Ok(lines)
    }
}
