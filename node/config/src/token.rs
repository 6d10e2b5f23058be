//! The tokens of the administrator and of metrics scrapers, which exist before the node first starts.

use auth::{BadSetting, SecretHash, read_secret};
use zeroize::Zeroizing;

use super::ApiConfig;

/// Shortest token, characters: nobody guesses 32 random ones.
const MIN_CHARS: usize = 32;
/// Longest token, characters: what fits into a header.
const MAX_CHARS: usize = 1_024;

/// The hash of the token in `api.token_file` or `api.token`; `None`: neither is set. Blocks.
///
/// # Errors
/// Both are set, the file cannot be read, or what it holds cannot be a token.
pub fn load_token(config: &ApiConfig) -> Result<Option<SecretHash>, BadSetting> {
    let (key, token) = match (&config.token, &config.token_file) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => {
            let what = "conflicts with api.token: set only one";
            return Err(BadSetting::new("token_file", what));
        }
        (Some(token), None) => ("token", Zeroizing::new(token.expose().to_owned())),
        (None, Some(path)) => ("token_file", read_secret("token_file", path, MAX_CHARS)?),
    };
    hash(key, &token).map(Some)
}

/// The hash of the token in `api.metrics_token_file`; `None`: it is not set. Blocks.
///
/// # Errors
/// The file cannot be read, or what it holds cannot be a token.
pub fn load_metrics_token(config: &ApiConfig) -> Result<Option<SecretHash>, BadSetting> {
    const KEY: &str = "metrics_token_file";
    config.metrics_token_file.as_ref().map(|path| hash(KEY, &read_secret(KEY, path, MAX_CHARS)?)).transpose()
}

fn hash(key: &'static str, token: &[u8]) -> Result<SecretHash, BadSetting> {
    let is_long = (MIN_CHARS..=MAX_CHARS).contains(&token.len());
    if !is_long || !token.iter().all(u8::is_ascii_graphic) {
        let what = format!(
            "must be {MIN_CHARS} to {MAX_CHARS} characters without spaces; generate one with \
             `openssl rand -hex 32`"
        );
        return Err(BadSetting::new(key, what));
    }
    Ok(SecretHash::of(token))
}
