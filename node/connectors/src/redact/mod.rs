//! Removes secrets from text that a remote system has written.
//!
//! A server may echo a secret in another encoding than it was sent in, in several nested ones, or truncated. Listing
//! the encodings would miss some, so the text is decoded instead, one layer at a time, and each layer is searched for
//! fragments of the secrets.

mod errors;
mod escapes;

use std::collections::{BTreeSet, HashSet};
use std::iter::successors;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use zeroize::Zeroizing;

pub use errors::{redacting_connector, redacting_source};
use escapes::Decoded;

/// Any run of this many bytes of a secret is redacted. A shorter secret has to match as a whole.
const FRAGMENT_BYTES: usize = 8;
/// Most nested encodings that are undone, such as a URL in HTML in JSON.
const NESTING_MAX: usize = 4;
const MASK: &str = "***";

/// Redacts a set of secrets. It has no `Debug`, so that they cannot be logged.
#[derive(Default)]
pub struct Redactor {
    patterns: Vec<Zeroizing<Vec<u8>>>,
}

impl Redactor {
    pub fn add(&mut self, secret: &str) {
        // A secret may contain what looks like an escape, which decoding the text would alter.
        self.patterns.extend(layers(secret).map(|layer| layer.bytes));
        if secret.len() >= FRAGMENT_BYTES {
            // Base64 depends on the offset of the secret within the encoded data.
            for offset in 0..3 {
                let encoded = Zeroizing::new(STANDARD_NO_PAD.encode(&secret.as_bytes()[offset..]));
                self.patterns.push(Decoded::new(&encoded).bytes);
            }
        }
    }

    /// Replaces each secret in `text` with `***`.
    pub fn redact(&self, text: &str) -> String {
        let patterns = self.patterns.iter().filter(|pattern| !pattern.is_empty());
        let fragments: HashSet<&[u8]> =
            patterns.flat_map(|pattern| pattern.windows(pattern.len().min(FRAGMENT_BYTES))).collect();
        let lengths: BTreeSet<usize> = fragments.iter().map(|fragment| fragment.len()).collect();
        let mut is_secret = vec![false; text.len()];
        for layer in layers(text) {
            for &length in &lengths {
                for (at, window) in layer.bytes.windows(length).enumerate() {
                    if fragments.contains(window) {
                        is_secret[layer.source(at..at + length)].fill(true);
                    }
                }
            }
        }
        let (mut redacted, mut was_masked) = (String::with_capacity(text.len()), false);
        for (at, char) in text.char_indices() {
            let is_masked = is_secret[at..at + char.len_utf8()].contains(&true);
            if !is_masked {
                redacted.push(char);
            } else if !was_masked {
                redacted.push_str(MASK);
            }
            was_masked = is_masked;
        }
        redacted
    }
}

/// The text, followed by each further decoding of it.
fn layers(text: &str) -> impl Iterator<Item = Decoded> {
    successors(Some(Decoded::new(text)), Decoded::unescape).take(1 + NESTING_MAX)
}

#[cfg(test)]
mod tests;
