//! Warnings about settings that are valid but probably mistakes.

use std::path::Path;

use util::{env, pem};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::sources::ENV_PREFIX;
use super::{Config, Effective};

/// Holds the API key of commands; it only looks like `api.token`.
const API_KEY_VARIABLE: &str = "ROOKERY_API_TOKEN";

impl Effective {
    /// All warnings. Blocks, since it reads the certificates that are named.
    pub fn warnings(&self) -> Vec<String> {
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let config = self.config();
        let files = config.listeners.tls_files();
        let certificates = files.chain(config.api.tls_files()).filter_map(|files| {
            let path = files.cert_file?;
            let now_s = i64::try_from(env::wall_ms() / 1_000).unwrap_or(i64::MAX);
            Some((files.section, outdated(&path, now_s)))
        });
        let certificates = certificates.flat_map(|(section, outdated)| {
            outdated.into_iter().map(move |what| format!("{section}.cert_file: {what}"))
        });
        misnamed(config, names)
            .into_iter()
            .chain(certificates)
            .chain(forwarding(config))
            .chain(doubtful_subscriptions(config))
            .collect()
    }
}

fn doubtful_subscriptions(config: &Config) -> impl Iterator<Item = String> {
    config.clients.subscriptions.iter().filter_map(|template| {
        let mistake = auth::lint::filter(template.filter(), auth::lint::Placeholders::Expanded)?;
        Some(format!("clients.subscriptions: {mistake}"))
    })
}

/// Variables that look like configuration keys but are not.
fn misnamed(config: &Config, names: impl Iterator<Item = String>) -> Vec<String> {
    let keys = config.key_paths();
    let mut warnings: Vec<String> = names
        .filter(|name| !name.starts_with(ENV_PREFIX) && name != API_KEY_VARIABLE)
        .filter_map(|name| {
            let rest = name.strip_prefix("ROOKERY_")?.to_ascii_lowercase();
            let key = keys.iter().find(|key| key.replace('.', "_") == rest)?;
            let right = key.to_ascii_uppercase().replace('.', "__");
            Some(format!("the environment variable {name} has no effect: {ENV_PREFIX}{right} sets {key}"))
        })
        .collect();
    warnings.sort();
    warnings
}

/// Lists of HTTP proxies that are unused, or that include every client.
fn forwarding(config: &Config) -> impl Iterator<Item = String> {
    config.listeners.enabled().filter_map(|(_, listener)| {
        let trusted = listener.forwarded_trusted;
        let what = if !listener.has_http_proxies() {
            (!trusted.is_empty()).then_some("has no effect without forwarded_header")
        } else {
            let trusts_all = trusted.iter().any(|network| network.prefix_bits() == 0);
            trusts_all
                .then_some("includes every address, so clients can forge theirs: list only your proxies")
        };
        Some(format!("{}.forwarded_trusted {}", listener.section, what?))
    })
}

/// The certificates of a file that are not valid now. `now_s`: Unix time.
fn outdated(path: &Path, now_s: i64) -> Vec<String> {
    // `check` reports a file that cannot be read.
    let certificates = std::fs::read(path).ok().and_then(|file| pem::certificates(&file).ok());
    let mut warnings = Vec::new();
    for certificate in certificates.unwrap_or_default() {
        let Ok((_, certificate)) = X509Certificate::from_der(&certificate) else { continue };
        let (validity, subject) = (certificate.validity(), certificate.subject());
        let when = if validity.not_after.timestamp() <= now_s {
            format!("has expired ({}): renew it", validity.not_after)
        } else if validity.not_before.timestamp() > now_s {
            format!("is not valid yet (valid from {}): check the system clock", validity.not_before)
        } else {
            continue;
        };
        let path = path.display();
        warnings.push(format!("clients will reject {path}: the certificate for {subject} {when}"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_with_too_few_underscores_are_named() {
        let names = ["ROOKERY_LOG_LEVEL", "ROOKERY__LOG__LEVEL", "ROOKERY_API_TOKEN", "ROOKERY_URL", "PATH"];
        let warnings = misnamed(&Config::default(), names.into_iter().map(str::to_owned));
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.contains("ROOKERY_LOG_LEVEL has no effect"), "{warning}");
        assert!(warning.contains("ROOKERY__LOG__LEVEL"), "{warning}");
    }

    #[test]
    fn unused_and_unbounded_lists_of_http_proxies_are_named() {
        use net::ForwardedHeader::{Forwarded, None};
        for (header, trusted, expected) in
            [(Forwarded, "10.0.0.0/8", ""), (Forwarded, "::/0", "every address"), (None, "::1", "no effect")]
        {
            let mut config = Config::default();
            config.listeners.ws.forwarded_header = header;
            config.listeners.ws.forwarded_trusted = vec![trusted.parse().expect("a network")];
            let warnings: String = forwarding(&config).collect();
            assert!(warnings.contains(expected) && warnings.is_empty() == expected.is_empty(), "{warnings}");
        }
    }

    #[test]
    fn certificates_that_are_not_valid_now_are_named() {
        // Valid from 1975 to 4096.
        let own = rcgen::generate_simple_self_signed(["a.example".to_owned()]).expect("a certificate");
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), own.cert.pem()).expect("written");
        let at = |now_s| outdated(file.path(), now_s);
        assert_eq!(at(1_800_000_000), [""; 0]);
        let (before, after) = (at(0), at(100_000_000_000));
        assert!(before.len() == 1 && before[0].contains("is not valid yet"), "{before:?}");
        assert!(after.len() == 1 && after[0].contains("has expired"), "{after:?}");
    }
}
