//! The users of the built-in authentication database, in the CSV and JSON formats of EMQX's own import.

use auth::{HashScheme, PasswordHash};

use crate::json::Json;
use crate::source::Source;
use crate::{Credential, Location, Plan};

const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];
/// How many lines may precede the header, such as a title or Excel's `sep=;`.
const PREAMBLE_LINES_MAX: usize = 20;

pub(crate) fn has_csv_header(text: &str) -> bool {
    header(text).is_some()
}

/// The number of lines before the header, its offset, and its delimiter.
fn header(text: &str) -> Option<(usize, usize, char)> {
    let mut offset = 0;
    for (index, line) in text.split_inclusive('\n').take(PREAMBLE_LINES_MAX).enumerate() {
        let separates = |delimiter: &char| {
            line.contains(*delimiter) && line.split(*delimiter).any(|name| column(name) == "user_id")
        };
        if let Some(delimiter) = DELIMITERS.into_iter().find(separates).filter(|_| !line.starts_with('#')) {
            return Some((index, offset, delimiter));
        }
        offset += line.len();
    }
    None
}

/// Normalizes a column's name.
fn column(name: &str) -> String {
    name.trim().trim_matches('"').trim().to_ascii_lowercase().replace([' ', '-'], "_")
}

/// Spaces inside quotes belong to the value. The reader does not say which fields had quotes, so `line` is searched.
fn trim_unquoted<'a>(field: &'a str, line: &str) -> &'a str {
    let quoted = format!("\"{}\"", field.replace('"', "\"\""));
    if line.contains(&quoted) { field } else { field.trim() }
}

pub(super) struct Users {
    scheme: Option<HashScheme>,
    pub superusers: Vec<(Location, String)>,
}

impl Users {
    pub fn new(scheme: Option<HashScheme>) -> Self {
        Self { scheme, superusers: Vec::new() }
    }

    pub fn read_csv(&mut self, source: &Source, plan: &mut Plan) {
        let Some((preamble, offset, delimiter)) = header(&source.text) else { return };
        let text = &source.text[offset..];
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(delimiter as u8).has_headers(false).flexible(true);
        let mut columns: Vec<String> = Vec::new();
        for record in builder.from_reader(text.as_bytes()).records() {
            let record = record.expect("flexible records of valid UTF-8 in memory");
            // The position is where the reader began, before any blank lines.
            let position = record.position().expect("a record that was read");
            let blank = text[position.byte() as usize..].bytes().take_while(|byte| *byte == b'\n').count();
            let at = source.at(preamble + position.line() as usize + blank);
            let line = text[position.byte() as usize + blank..].lines().next().unwrap_or_default();
            let record: csv::StringRecord = record.iter().map(|field| trim_unquoted(field, line)).collect();
            if columns.is_empty() {
                columns = record.iter().map(column).collect();
                continue;
            }
            if record.iter().all(str::is_empty) || record.iter().map(column).eq(columns.iter().cloned()) {
                continue;
            }
            if record.iter().any(|field| field.contains('\n')) {
                plan.notes.error(&at, "a field spans lines: close its quote");
            } else if record.iter().skip(columns.len()).any(|field| !field.is_empty()) {
                plan.notes.error(
                    &at,
                    format!("has more fields than the header: quote values that contain {delimiter:?}"),
                );
            } else {
                let field =
                    |name: &str| Some(record.get(columns.iter().position(|c| c == name)?)?.to_owned());
                self.add(&at, &field, plan);
            }
        }
    }

    pub fn read_json(&mut self, source: &Source, user: &Json, plan: &mut Plan) {
        self.add(&source.at(user.line), &|name| user.get(name)?.text(), plan);
    }

    fn add(&mut self, at: &Location, field: &dyn Fn(&str) -> Option<String>, plan: &mut Plan) {
        let field = |name| field(name).filter(|value| !value.is_empty());
        let Some(name) = field("user_id") else { return plan.notes.skipped(at, "has no user_id") };
        let credential = match (field("password_hash"), field("password")) {
            (Some(hash), _) => {
                let salt = field("salt").unwrap_or_default();
                let hash = match self.scheme {
                    Some(scheme) => PasswordHash::from_columns(scheme, salt.as_bytes(), &hash),
                    None if hash.starts_with('$') => hash.parse(),
                    None => {
                        let what = "does not specify a password hash algorithm: add --password-hash with the \
                         password_hash_algorithm of EMQX's authenticator, such as sha256:suffix, \
                         sha256:prefix or pbkdf2-sha256:4096";
                        return plan.notes.error(&Location { line: None, ..at.clone() }, what);
                    }
                };
                match hash {
                    Ok(hash) => Credential::Hash(hash),
                    Err(error) => {
                        let what =
                            format!("the password_hash {error}: check --password-hash, or remove the user");
                        return plan.notes.error(at, what);
                    }
                }
            }
            (None, Some(password)) => Credential::Password(password),
            (None, None) => {
                return plan
                    .notes
                    .skipped(at, "has neither password nor password_hash: use `rookery users add`");
            }
        };
        if !plan.add_user(at, &name, credential) {
            return;
        }
        // Of two rows for one user, the last counts.
        self.superusers.retain(|(_, other)| *other != name);
        match field("is_superuser") {
            Some(flag) if flag == "true" => self.superusers.push((at.clone(), name)),
            Some(flag) if !flag.eq_ignore_ascii_case("false") && flag != "0" => {
                let what = format!(
                    "{name:?} is not a superuser, since EMQX accepts only \"true\": write that if it is one"
                );
                plan.notes.stricter(at, what);
            }
            _ => {}
        }
    }
}
