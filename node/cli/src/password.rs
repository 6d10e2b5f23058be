//! Passwords from files, stdin and the environment; never from arguments, which everyone on the
//! machine can read.

use std::io::{IsTerminal as _, Read, stdin};
use std::path::Path;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use util::text;

use super::exit::{Exit, Failure};
use super::out;

/// The environment variable for the password of an MQTT client.
pub(super) const VARIABLE: &str = "ROOKERY_PASSWORD";
/// The longest password that fits into a CONNECT.
const MAX_BYTES: u64 = 65_535;

/// The password of an MQTT client: from the file, or from the environment if none is given.
pub fn of_client(file: Option<&Path>) -> Result<Option<Vec<u8>>, Failure> {
    match file {
        None => Ok(from_env(VARIABLE)),
        Some(path) => read(path).map(Some),
    }
}

pub fn from_env(variable: &str) -> Option<Vec<u8>> {
    std::env::var_os(variable).map(|password| normalized(password.as_encoded_bytes()))
}

/// Reads a password from a file, or from stdin for `-`.
pub fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    if path != Path::new("-") {
        let wrong = |e| Failure::new(Exit::Usage, format!("password file {}: {e}", path.display()));
        return take(std::fs::File::open(path).map_err(wrong)?).map_err(wrong);
    }
    if !stdin().is_terminal() {
        return Ok(take(stdin().lock())?);
    }
    let shown = tcgetattr(stdin()).map_err(std::io::Error::from)?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(stdin(), OptionalActions::Flush, &hidden).map_err(std::io::Error::from)?;
    // Prompt only now: `Flush` discards what was typed before.
    out::say("password:");
    let mut line = String::new();
    let typed = stdin().read_line(&mut line);
    tcsetattr(stdin(), OptionalActions::Now, &shown).map_err(std::io::Error::from)?;
    typed?;
    Ok(take(line.as_bytes())?)
}

fn take(from: impl Read) -> std::io::Result<Vec<u8>> {
    let mut password = Vec::new();
    from.take(MAX_BYTES).read_to_end(&mut password)?;
    Ok(normalized(&password))
}

/// Strips the byte order mark and line breaks that editors add. Blanks may be part of the password.
fn normalized(bytes: &[u8]) -> Vec<u8> {
    // Other bytes than text are used as they are, without a final line break.
    let Ok(text) = text::decode(bytes) else { return bytes.strip_suffix(b"\n").unwrap_or(bytes).to_vec() };
    let password = text.trim_matches('\n');
    if password != password.trim() {
        out::say("warning: the password includes leading or trailing whitespace");
    }
    password.as_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_and_line_breaks_around_a_password_are_ignored() {
        for saved in ["secret", "secret\n", "secret\r\n", "\u{feff}secret\r\n\r\n"] {
            assert_eq!(take(saved.as_bytes()).expect("read"), b"secret", "{saved:?}");
        }
        assert_eq!(take(&b"secret \n"[..]).expect("read"), b"secret ");
        assert_eq!(take(&b"\xfe\n\n"[..]).expect("read"), b"\xfe\n");
    }
}
