//! What goes to stdout: tables for people, one JSON document for programs.

mod escape;
mod table;

use std::io::{self, Write};
use std::ops::ControlFlow;

use schemars::JsonSchema;
use serde::Serialize;

pub use self::escape::{escaped, printable};
pub use self::table::{listing, table};
use super::args::Format;
use super::exit::{Exit, Failure};

/// Prints `value` as JSON, or as the text that `table` returns.
pub fn show<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    write(rendered(format, value, table)?.as_bytes()).map(drop)
}

/// What [`show`] prints.
pub fn rendered<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> String,
) -> Result<String, Failure> {
    match format {
        Format::Table => Ok(escape::lines(&table(value))),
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
        Format::Table => write(text.as_bytes()).map(drop),
        Format::Json => {
            Err(Failure::new(Exit::Usage, format!("this command prints {kind}, not JSON: omit -o json")))
        }
    }
}

/// Prints text for people. A reader that closes the pipe early (`| head`) is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    write(escape::lines(text).as_bytes()).map(drop)
}

/// Writes data without escaping it. `Break`: the reader has closed the pipe.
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
    let _ = writeln!(io::stderr().lock(), "{}", escape::lines(text));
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
    write!(stderr, "{} [y/N] ", escape::lines(question))?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        Ok(())
    } else {
        Err(Failure::new(Exit::Error, "nothing was changed"))
    }
}

/// One labelled value per line.
pub fn fields<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    rows.into_iter().map(|(name, value)| format!("{name:<14} {}\n", printable(&value))).collect()
}
