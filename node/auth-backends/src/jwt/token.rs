//! Parses a token: three parts in base64url, all of them unverified [RFC 7515 3.1].

use auth::Failure;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use mqtt::ReasonCode;
use serde_json::{Map, Value};

use super::keys::algorithm_of;

const fn bad(what: &'static str) -> Failure {
    Failure::new(ReasonCode::BadUserNameOrPassword, what)
}

pub const MALFORMED: Failure = bad("malformed token");
pub const TOO_LONG: Failure = bad("token is too long");
pub const ALGORITHM: Failure = bad("token algorithm is not allowed");
pub const CRITICAL: Failure = bad("token requires an unsupported extension");

/// A token whose signature is still to be checked.
pub struct Token<'a> {
    pub algorithm: Algorithm,
    /// `kid`: the name of the key that signed it.
    pub key_id: Option<String>,
    /// `typ`: what kind of token it is.
    pub media_type: Option<String>,
    /// The signed part.
    pub message: &'a [u8],
    /// In base64url.
    pub signature: &'a str,
    claims: &'a str,
}

impl<'a> Token<'a> {
    /// Parses a token; `None` if the text does not look like one.
    ///
    /// # Errors
    /// It looks like a token, but is malformed or not supported.
    pub fn parse(text: &'a [u8], max_bytes: usize) -> Option<Result<Self, Failure>> {
        let text = std::str::from_utf8(text).ok()?;
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let base64url =
            |part: &str| part.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        if header.is_empty() || ![header, claims, signature].into_iter().all(base64url) {
            return None;
        }
        let header = URL_SAFE_NO_PAD.decode(header).ok()?;
        let header: Map<String, Value> = serde_json::from_slice(&header).ok()?;
        let algorithm = header.get("alg")?;
        if text.len() > max_bytes {
            return Some(Err(TOO_LONG));
        }
        // Keys and URLs of keys in the header come from the sender, and are ignored.
        let key_id = match header.get("kid") {
            None => None,
            Some(Value::String(id)) => Some(id.clone()),
            Some(_) => return Some(Err(MALFORMED)),
        };
        // A critical extension that is not supported has to be refused [RFC 7515 4.1.11]. None is supported,
        // nor is a payload without base64.
        if header.contains_key("crit") || header.get("b64").is_some_and(|b64| *b64 != Value::Bool(true)) {
            return Some(Err(CRITICAL));
        }
        let Some(algorithm) = algorithm.as_str() else { return Some(Err(MALFORMED)) };
        let Some(algorithm) = algorithm_of(algorithm) else { return Some(Err(ALGORITHM)) };
        let media_type = header.get("typ").and_then(Value::as_str).map(str::to_owned);
        Some(Ok(Self { algorithm, key_id, media_type, message: message.as_bytes(), signature, claims }))
    }

    /// The claims. Read them only after the signature was verified.
    ///
    /// # Errors
    /// They are not a JSON object.
    pub fn claims(&self) -> Result<Map<String, Value>, Failure> {
        let json = URL_SAFE_NO_PAD.decode(self.claims).map_err(|_| MALFORMED)?;
        serde_json::from_slice(&json).map_err(|_| MALFORMED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(header: &str, rest: &str) -> String {
        format!("{}.{rest}", URL_SAFE_NO_PAD.encode(header))
    }

    #[test]
    fn texts_that_are_not_tokens() {
        for text in [
            "".to_owned(),
            "secret".to_owned(),
            "a.b".to_owned(),
            "..".to_owned(),
            "a.b.c".to_owned(),
            token(r#"{"typ":"JWT"}"#, "e30.c2ln"),
            token(r#"["alg"]"#, "e30.c2ln"),
            token(r#"{"alg":"HS256"}"#, "e30"),
            token(r#"{"alg":"HS256"}"#, "e30.c2ln.c2ln"),
            token(r#"{"alg":"HS256"}"#, "e3 0.c2ln"),
            token(r#"{"alg":"HS256"}"#, "e30=.c2ln"),
            format!(" {}", token(r#"{"alg":"HS256"}"#, "e30.c2ln")),
        ] {
            assert!(Token::parse(text.as_bytes(), 1000).is_none(), "{text}");
        }
        assert!(Token::parse(b"\xff.b.c", 1000).is_none());
    }

    #[test]
    fn malformed_and_unsupported_tokens() {
        for (header, failure) in [
            (r#"{"alg":"none"}"#, ALGORITHM),
            (r#"{"alg":"None"}"#, ALGORITHM),
            (r#"{"alg":"hs256"}"#, ALGORITHM),
            (r#"{"alg":"ES512"}"#, ALGORITHM),
            (r#"{"alg":""}"#, ALGORITHM),
            (r#"{"alg":7}"#, MALFORMED),
            (r#"{"alg":null}"#, MALFORMED),
            (r#"{"alg":"HS256","kid":7}"#, MALFORMED),
            (r#"{"alg":"HS256","crit":["exp"]}"#, CRITICAL),
            (r#"{"alg":"HS256","crit":[]}"#, CRITICAL),
            (r#"{"alg":"HS256","b64":false}"#, CRITICAL),
        ] {
            let text = token(header, "e30.");
            let parsed = Token::parse(text.as_bytes(), 1000).expect("it looks like one");
            assert_eq!(parsed.err(), Some(failure), "{header}");
        }
        let text = token(r#"{"alg":"HS256"}"#, "e30.c2ln");
        assert!(Token::parse(text.as_bytes(), text.len()).expect("one").is_ok());
        assert_eq!(Token::parse(text.as_bytes(), text.len() - 1).expect("one").err(), Some(TOO_LONG));
    }

    #[test]
    fn parts_of_a_token() {
        let text = token(r#"{"alg":"ES256","kid":"k1","jku":"https://evil.example"}"#, "eyJhIjoxfQ.c2ln");
        let token = Token::parse(text.as_bytes(), 1000).expect("one").expect("good");
        assert_eq!((token.algorithm, token.key_id.as_deref()), (Algorithm::ES256, Some("k1")));
        assert_eq!(token.signature, "c2ln");
        assert_eq!(token.message, text.rsplit_once('.').expect("dots").0.as_bytes());
        assert_eq!(token.claims().expect("claims")["a"], 1);
        for claims in ["", "e30x", "W10", "Nw"] {
            let text = format!("{}.{claims}.", text.split('.').next().expect("a header"));
            let token = Token::parse(text.as_bytes(), 1000).expect("one").expect("good");
            assert_eq!(token.claims().err(), Some(MALFORMED), "{claims}");
        }
    }
}
