//! `rookery completions …`

use clap::CommandFactory as _;
use clap_complete::Shell;

use super::args::{Cli, Format};
use super::exit::{Exit, Failure};
use super::out;

pub fn run(shell: Shell, format: Format) -> Result<(), Failure> {
    let mut command = Cli::command();
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    let script = String::from_utf8(script).map_err(|error| Failure::new(Exit::Error, error.to_string()))?;
    out::file(format, "a script", &script)
}
