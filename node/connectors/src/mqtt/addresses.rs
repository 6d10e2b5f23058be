//! The addresses of one remote broker: that of its URL, and those of the option `fallback`.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use client::Url;
use util::settings::HostPort;

use crate::{BadTarget, Options};

const FALLBACKS_MAX: usize = 15;

pub struct Address {
    pub url: Url,
    pub place: HostPort,
}

pub struct Addresses {
    all: Vec<Address>,
    /// The position of the address to try first.
    preferred: AtomicUsize,
}

impl Address {
    fn parse(scheme: &str, host: &str, path: &str) -> Result<Self, String> {
        let url: Url =
            format!("{scheme}://{host}{path}").parse().map_err(|error: client::Error| error.message)?;
        let place = url.address.parse::<HostPort>().map_err(|error| error.to_string())?;
        Ok(Self { url, place })
    }
}

impl Addresses {
    pub fn take(scheme: &str, host: &str, path: &str, options: &mut Options) -> Result<Self, BadTarget> {
        let mut all = vec![Address::parse(scheme, host, path).map_err(BadTarget::url)?];
        for host in options.text("fallback").iter().flat_map(|list| list.split(',')).map(str::trim) {
            // The text is not quoted, because a pasted URL may contain a password.
            if host.is_empty() || host.contains(['/', '@', '$', '?', '#', ' ']) || all.len() > FALLBACKS_MAX {
                let what = format!(
                    "expected up to {FALLBACKS_MAX} addresses of the form HOST:PORT, separated by commas; they share the \
                     scheme and the login of the URL"
                );
                return Err(BadTarget::option("fallback", what));
            }
            all.push(Address::parse(scheme, host, path).map_err(|what| BadTarget::option("fallback", what))?);
        }
        Ok(Self { all, preferred: AtomicUsize::new(0) })
    }

    pub fn primary(&self) -> &Address {
        &self.all[0]
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// The address that is `skipped` places behind the preferred one, with its position.
    pub fn candidate(&self, skipped: usize) -> (usize, &Address) {
        let at = (self.preferred.load(Relaxed) + skipped) % self.all.len();
        (at, &self.all[at])
    }

    pub fn prefer(&self, position: usize) {
        self.preferred.store(position, Relaxed);
    }
}
