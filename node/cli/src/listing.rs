//! Paged listings of the API.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::out;

/// Items per request.
pub const PAGE: usize = 1_000;

/// Every route has its own name for the items.
#[derive(Deserialize)]
struct Page<T> {
    #[serde(
        alias = "clients",
        alias = "dead_letters",
        alias = "flows",
        alias = "groups",
        alias = "jobs",
        alias = "members",
        alias = "messages",
        alias = "subscriptions",
        alias = "tenants",
        alias = "topics",
        alias = "users"
    )]
    items: Vec<T>,
    next: Option<String>,
    #[serde(default)]
    unanswered: Vec<String>,
}

/// The items of all pages.
pub struct Listing<T> {
    pub items: Vec<T>,
    unanswered: Vec<String>,
}

/// `path` with the parameters that have a value.
pub fn query(path: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", escape((*value)?))));
    format!("{path}?{}", given.collect::<Vec<_>>().join("&"))
}

/// Fetches at most `limit` items (0: all), and prints a note if there are more. `path` has the other parameters.
pub async fn list<T: DeserializeOwned>(api: &Api, path: &str, limit: usize) -> Result<Listing<T>, Failure> {
    let mut listing = Listing { items: Vec::new(), unanswered: Vec::new() };
    let mut cursor = String::new();
    loop {
        let wanted = if limit == 0 { PAGE } else { PAGE.min(limit - listing.items.len()) };
        let page = api.get(&format!("{path}&limit={wanted}{cursor}")).await?;
        let Page { items, next, unanswered } = page;
        listing.items.extend(items);
        listing.note(unanswered);
        match next {
            None => return Ok(listing),
            Some(_) if limit != 0 && listing.items.len() >= limit => {
                out::say(&format!("only the first {limit} are shown; --limit 0 shows all"));
                return Ok(listing);
            }
            Some(next) => cursor = format!("&cursor={}", escape(&next)),
        }
    }
}

impl<T> Listing<T> {
    fn note(&mut self, unanswered: Vec<String>) {
        self.unanswered.extend(unanswered);
        self.unanswered.sort_unstable();
        self.unanswered.dedup();
    }

    /// Call this after printing the items.
    ///
    /// # Errors
    /// Some nodes did not answer, so items may be missing.
    pub fn ensure_complete(&self) -> Result<(), Failure> {
        ensure_complete(&self.unanswered)
    }
}

/// As [`Listing::ensure_complete`].
pub fn ensure_complete(unanswered: &[String]) -> Result<(), Failure> {
    if unanswered.is_empty() {
        return Ok(());
    }
    let who = unanswered.iter().map(|node| out::printable(node)).collect::<Vec<_>>().join(", ");
    let message = format!("no response from {who}: results may be incomplete");
    Err(Failure::new(Exit::Unhealthy, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_parameters_are_sent() {
        let path = query("/a", &[("user", Some("ü")), ("node", None), ("like", Some("a b"))]);
        assert_eq!(path, "/a?user=%C3%BC&like=a%20b");
    }

    #[test]
    fn an_incomplete_listing_is_a_failure() {
        let mut listing = Listing::<()> { items: Vec::new(), unanswered: Vec::new() };
        assert!(listing.ensure_complete().is_ok());
        listing.note(vec!["n3".to_owned(), "n2".to_owned()]);
        listing.note(vec!["n3".to_owned()]);
        let failure = listing.ensure_complete().expect_err("incomplete");
        assert_eq!(failure.exit, Exit::Unhealthy);
        assert!(failure.message.starts_with("no response from n2, n3:"), "{failure}");
    }
}
