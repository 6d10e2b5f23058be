//! Tells apart the kinds of JWT that a provider signs with the same keys [RFC 8725 2.8, 3.11].

use serde_json::{Map, Value};

use super::Rejection;

/// What a token is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Id,
    Access,
    /// Never a bearer credential, with its description.
    Other(&'static str),
}

/// Refuses a token that declares itself as another kind than the API expects. Many providers declare nothing, so an
/// untyped token passes. `media_type` is the `typ` header.
///
/// # Errors
/// The header or a claim names another kind.
pub(super) fn check(
    media_type: Option<&str>,
    claims: &Map<String, Value>,
    expects_access_token: bool,
) -> Result<(), Rejection> {
    let expected = if expects_access_token { Kind::Access } else { Kind::Id };
    let mut declared =
        media_type.and_then(Kind::from_media_type).into_iter().chain(Kind::from_claims(claims));
    match declared.find(|kind| *kind != expected) {
        Some(found) => Err(Rejection::Kind { found: found.describe(), expected: expected.describe() }),
        None => Ok(()),
    }
}

impl Kind {
    /// Media types ignore case, and may omit their prefix [RFC 7515 4.1.9].
    fn from_media_type(media_type: &str) -> Option<Self> {
        let media_type = media_type.to_ascii_lowercase();
        match media_type.strip_prefix("application/").unwrap_or(&media_type) {
            "at+jwt" => Some(Self::Access),
            "id_token+jwt" | "id+jwt" => Some(Self::Id),
            explicit if explicit.contains('+') => Some(Self::Other("a JWT of another type (typ header)")),
            _ => None,
        }
    }

    fn from_claims(claims: &Map<String, Value>) -> impl Iterator<Item = Self> {
        // Logout tokens need no `typ` header, but always have `events` [Back-Channel Logout 2.4, RFC 8417 2.2].
        let is_event = claims.get("events").is_some_and(Value::is_object);
        // Accepting it without a proof would undo the binding to the client's key [RFC 9449 7.2].
        let is_dpop_bound = claims.get("cnf").is_some_and(|confirmation| confirmation.get("jkt").is_some());
        // Keycloak uses `typ`, and Amazon Cognito `token_use`.
        let labels = ["typ", "token_use"].into_iter().filter_map(|claim| claims.get(claim)?.as_str());
        labels
            .filter_map(Self::from_label)
            .chain(is_event.then_some(Self::Other("a logout or security event token")))
            .chain(is_dpop_bound.then_some(Self::Other("a DPoP-bound token")))
    }

    fn from_label(label: &str) -> Option<Self> {
        match label.to_ascii_lowercase().as_str() {
            "id" => Some(Self::Id),
            "bearer" | "access" => Some(Self::Access),
            "refresh" | "offline" => Some(Self::Other("a refresh token")),
            "logout" => Some(Self::Other("a logout token")),
            _ => None,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Id => "an ID token",
            Self::Access => "an access token",
            Self::Other(description) => description,
        }
    }
}
