//! What goes to stdout: tables for people, one JSON document for programs.

use std::io::{self, Write};
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;

use super::args::Format;
use super::exit::{Exit, Failure};

/// Prints `value` as JSON, or as the text that `table` returns.
pub fn show<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    print(&rendered(format, value, table)?)
}

/// What [`show`] prints.
pub fn rendered<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> String,
) -> Result<String, Failure> {
    match format {
        Format::Table => Ok(table(value)),
        Format::Json => {
            let text = serde_json::to_string(value).map_err(|e| Failure::new(Exit::Error, e.to_string()))?;
            Ok(text + "\n")
        }
    }
}

/// Prints the JSON of a command whose text output has gone to stderr.
pub fn done<T: Serialize>(format: Format, value: &T) -> Result<(), Failure> {
    show(format, value, |_| String::new())
}

/// Prints text that has a format of its own, such as a script.
///
/// # Errors
/// JSON was asked for.
pub fn file(format: Format, kind: &str, text: &str) -> Result<(), Failure> {
    match format {
        Format::Table => print(text),
        Format::Json => {
            Err(Failure::new(Exit::Usage, format!("this command prints {kind}, not JSON: omit -o json")))
        }
    }
}

/// Writes `text` as it is. A reader that closes the pipe early (`| head`) is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    write(text.as_bytes()).map(drop)
}

/// As [`print`], for bytes. `Break`: the reader has closed the pipe.
pub fn write(bytes: &[u8]) -> Result<ControlFlow<()>, Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(ControlFlow::Continue(())),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ControlFlow::Break(())),
        Err(error) => Err(error.into()),
    }
}

/// Prints a line to stderr.
pub fn say(text: &str) {
    // If stderr is closed, nobody reads this.
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Warns that the speed of `what` is not representative, if this is a debug build.
pub fn warn_if_unoptimized(what: &str) {
    if cfg!(debug_assertions) {
        say(&format!(
            "warning: this build is not optimized, so {what} many times slower: \
             use `cargo run --release` or `cargo install` to measure performance"
        ));
    }
}

/// What was removed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Removed<T> {
    pub removed: T,
}

/// Whether [`confirm`] would prompt. Requests that only serve the prompt depend on this, so that scripts make none.
pub fn will_prompt(yes: bool) -> bool {
    use std::io::IsTerminal as _;
    !yes && io::stdin().is_terminal()
}

/// Asks before something that cannot be undone. Without a terminal, as in scripts, the answer is yes.
///
/// # Errors
/// The answer is no.
pub fn confirm(question: &str, yes: bool) -> Result<(), Failure> {
    if !will_prompt(yes) {
        return Ok(());
    }
    let mut stderr = io::stderr().lock();
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        Ok(())
    } else {
        Err(Failure::new(Exit::Error, "nothing was changed"))
    }
}

/// Columns as wide as their widest cell, two spaces apart.
pub fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    columns(head, rows, usize::MAX)
}

/// As [`table`], with the most important columns first: on a narrow terminal the last ones are left out.
pub fn listing<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    // Some terminals report a width of 0.
    let width = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
    columns(head, rows, if width == 0 { usize::MAX } else { width })
}

fn columns<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    room: usize,
) -> String {
    let mut lines = vec![head.map(str::to_owned)];
    lines.extend(rows.into_iter().map(|row| row.map(|cell| printable(&cell))));
    let widths: Vec<usize> =
        (0..N).map(|i| lines.iter().map(|line| line[i].chars().count()).max().unwrap_or(0)).collect();
    let ends = widths.iter().scan(0, |end, width| {
        *end += width + 2;
        Some(*end)
    });
    let shown = ends.take_while(|end| *end <= room.saturating_add(2)).count().max(1);
    let mut out = String::new();
    for line in lines {
        let mut text = String::new();
        for (cell, width) in line.iter().zip(&widths).take(shown) {
            text.push_str(cell);
            text.extend(std::iter::repeat_n(' ', width + 2 - cell.chars().count()));
        }
        out.push_str(text.trim_end());
        out.push('\n');
    }
    out
}

/// One labelled value per line.
pub fn fields<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    rows.into_iter().map(|(name, value)| format!("{name:<14} {}\n", printable(&value))).collect()
}

/// A cell. An empty one becomes `-`: scripts that split lines at blanks would find another column there.
pub fn printable(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { escaped(text) }
}

/// Escapes control characters: names and payloads come from clients, and must not move the cursor or end a line.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_cells_stay_on_their_line() {
        let rows = [
            ["a\u{1b}[2J".to_owned(), "ü".to_owned(), "z".to_owned()],
            ["long".to_owned(), String::new(), "x".to_owned()],
        ];
        let text = table(["NAME", "B", "C"], rows);
        assert_eq!(text, "NAME        B  C\na\\u{1b}[2J  ü  z\nlong        -  x\n");
    }

    #[test]
    fn the_last_columns_are_left_out_first() {
        let shown = |room| columns(["A", "BB", "C"], [["aa", "b", "c"].map(str::to_owned)], room);
        assert_eq!(shown(9), "A   BB  C\naa  b   c\n");
        assert_eq!(shown(8), "A   BB\naa  b\n");
        assert_eq!(shown(1), "A\naa\n");
    }
}
