//! The brokers that a command connects to, and its TLS settings.

use std::sync::Arc;

use auth_backends::http::{roots, trusting};
use client::{Remedies, Target, Tls, Url};
use net::{RECORD_BYTES, TlsFiles};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::sign::SingleCertAndKey;
use util::env;

use super::super::args::TlsArgs;
use super::super::exit::{Exit, Failure};

const REMEDIES: Remedies = Remedies {
    unknown_ca: "pass its CA certificate with --ca-file",
    no_certificate: "pass --cert-file and --key-file",
};

/// The brokers at `urls`, in that order.
///
/// # Errors
/// A file in `args` cannot be used, or `args` has TLS options but a URL is not for TLS.
pub async fn targets(urls: Vec<Url>, args: &TlsArgs) -> Result<Vec<Target>, Failure> {
    let open = urls.iter().find(|url| !url.is_encrypted);
    if let (Some(option), Some(Url { address, .. })) = (args.given(), open) {
        let what = format!("{option} requires TLS: use mqtts://{address} or wss://");
        return Err(Failure::new(Exit::Usage, what));
    }
    let tls = if urls.iter().any(|url| url.is_encrypted) {
        let args = args.clone();
        let config = env::blocking(move || config(&args)).await?;
        Some(Tls { config, remedies: REMEDIES })
    } else {
        None
    };
    let target = |url: Url| Target { tls: tls.clone().filter(|_| url.is_encrypted), url };
    Ok(urls.into_iter().map(target).collect())
}

/// Reads the files.
fn config(args: &TlsArgs) -> Result<Arc<ClientConfig>, Failure> {
    let wrong =
        |key: &str, what: &str| Failure::new(Exit::Usage, format!("--{}: {what}", key.replace('_', "-")));
    let trusting = roots(args.ca_file.as_deref()).and_then(trusting).map_err(|e| wrong(e.key, &e.what))?;
    let mut config = match &args.cert_file {
        None => trusting.with_no_client_auth(),
        Some(_) => {
            let files = TlsFiles {
                section: "",
                cert_file: args.cert_file.clone(),
                key_file: args.key_file.clone(),
                rsa_cert_file: None,
                rsa_key_file: None,
                ca_file: None,
                crl_file: None,
                require_client_cert: false,
                mtls_resumption: false,
                record_max_bytes: RECORD_BYTES,
            };
            let own =
                files.certified_key(&aws_lc_rs::default_provider()).map_err(|e| wrong(e.key, &e.what))?;
            trusting.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    };
    // Each client of a run stands for a separate device, so they must not share TLS sessions.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::Duplex;
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Starts a TLS server that echoes four bytes to one client. Returns its address, and its certificate for `name`
    /// as PEM.
    async fn echo(name: &str) -> (String, String) {
        let own = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
        let config = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .expect("a key that fits");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.expect("a client");
            let Ok(mut stream) = TlsAcceptor::from(Arc::new(config)).accept(stream).await else { return };
            let mut said = [0; 4];
            stream.read_exact(&mut said).await.expect("read");
            stream.write_all(&said).await.expect("written");
            stream.flush().await.expect("sent");
        });
        (address, own.cert.pem())
    }

    async fn dial(url: &str, args: &TlsArgs) -> Result<Box<dyn Duplex>, Failure> {
        Ok(targets(vec![url.parse()?], args).await?.remove(0).dial().await?)
    }

    fn trusting(file: &Path) -> TlsArgs {
        TlsArgs { ca_file: Some(file.to_owned()), ..TlsArgs::default() }
    }

    #[tokio::test]
    async fn the_certificate_must_be_trusted_and_match_the_host() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (address, pem) = echo("127.0.0.1").await;
        std::fs::write(file.path(), pem).expect("written");
        let mut stream = dial(&format!("mqtts://{address}"), &trusting(file.path())).await.expect("trusted");
        stream.write_all(b"ping").await.expect("written");
        stream.flush().await.expect("sent");
        let mut answer = [0; 4];
        stream.read_exact(&mut answer).await.expect("read");
        assert_eq!(&answer, b"ping");

        let refused = async |name: &str, file: &Path| {
            let (address, pem) = echo(name).await;
            let other = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(other.path(), pem).expect("written");
            let file = if name == "127.0.0.1" { file } else { other.path() };
            dial(&format!("wss://{address}"), &trusting(file)).await.err().expect("refused")
        };
        let unknown = refused("127.0.0.1", file.path()).await;
        assert!(unknown.message.contains("not signed by a trusted CA"), "{unknown}");
        let misnamed = refused("mqtt.example", file.path()).await;
        assert!(misnamed.message.contains("not valid for name"), "{misnamed}");
        assert_eq!((unknown.exit, misnamed.exit), (Exit::Unhealthy, Exit::Unhealthy));
    }

    #[tokio::test]
    async fn a_server_without_tls_is_recognised() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("mqtts://{}", listener.local_addr().expect("bound"));
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), echo("x").await.1).expect("written");
        let plain = async {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(b"220 mail.example ready\r\n").await.expect("written");
            stream
        };
        let args = trusting(file.path());
        let (_stream, dialled) = tokio::join!(plain, dial(&url, &args));
        let failure = dialled.err().expect("no TLS");
        assert!(failure.message.ends_with("is not TLS"), "{failure}");
    }

    #[tokio::test]
    async fn options_that_cannot_be_used_are_named() {
        let missing = || Some("/nonexistent".into());
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), echo("x").await.1).expect("written");
        let ca_file = || Some(file.path().to_owned());
        for (url, args, what) in [
            ("mqtts://h", TlsArgs { ca_file: missing(), ..TlsArgs::default() }, "--ca-file: /nonexistent: "),
            (
                "mqtts://h",
                TlsArgs { ca_file: ca_file(), cert_file: missing(), key_file: missing() },
                "--cert-file: cannot read /nonexistent: ",
            ),
            (
                "mqtts://h",
                TlsArgs { ca_file: ca_file(), cert_file: ca_file(), key_file: ca_file() },
                "--key-file: ",
            ),
            ("ws://h", TlsArgs { ca_file: ca_file(), ..TlsArgs::default() }, "--ca-file requires TLS"),
            ("h", TlsArgs { cert_file: ca_file(), ..TlsArgs::default() }, "--cert-file requires TLS"),
        ] {
            let failure = dial(url, &args).await.err().expect("refused");
            assert_eq!(failure.exit, Exit::Usage, "{failure}");
            assert!(failure.message.starts_with(what), "{failure}");
        }
    }
}
