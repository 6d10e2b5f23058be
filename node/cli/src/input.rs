//! Text files that commands read.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Read as _;
use std::path::Path;

use util::text;

use super::exit::{Exit, Failure};
use super::out;

/// Largest file that is read, bytes.
const MAX_BYTES: u64 = 64 << 20;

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
