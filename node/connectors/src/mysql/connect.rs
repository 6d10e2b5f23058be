//! Connections to MySQL and MariaDB, with `sslmode` as their own programs have it.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::{ClientIdentity, Conn, DriverError, Error, IoError, OptsBuilder, SslOpts};
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use tokio::time::timeout;
use util::env;

use super::errors::told;
use super::{session, within};
use crate::dial::resolve;
use crate::table::{Encryption, Host, Server};
use crate::{Context, Secrets};

/// # Errors
/// Says why there is no connection, and what to do.
pub async fn open(server: &Server, limit: Duration, context: &Arc<Context>) -> Result<Conn, String> {
    let Host { name: host, port, .. } = &server.hosts[0];
    let options = {
        let (server, context) = (server.clone(), context.clone());
        env::blocking(move || settings(&server, &context.secrets)).await?
    };
    let opening = async {
        let addresses = resolve(&context.reach, host, *port).await.map_err(|error| error.to_string())?;
        // The name stays, for the certificate. The server's socket is none of the addresses that may be reached.
        let addresses = addresses.iter().map(|address| address.ip()).collect::<Vec<_>>();
        let options = options.resolved_ips(Some(addresses)).prefer_socket(false);
        let connected = match Conn::new(options.clone()).await {
            // Older servers have only protocol versions or certificates that the client cannot use.
            Err(
                Error::Driver(DriverError::NoClientSslFlagFromServer)
                | Error::Io(IoError::Tls(_) | IoError::Io(_)),
            ) if server.encryption == Encryption::Preferred => Conn::new(options.ssl_opts(None)).await,
            connected => connected,
        };
        connected.map_err(|error| told(&error))
    };
    let opened = timeout(limit, opening).await;
    let mut conn =
        opened.map_err(|_| format!("no response to a new connection in {} ms", limit.as_millis()))??;
    within(limit, session::configure(&mut conn, limit)).await?.map_err(|error| told(&error))?;
    Ok(conn)
}

/// Reads the secrets. Blocks.
fn settings(server: &Server, secrets: &Secrets) -> Result<OptsBuilder, String> {
    let login = server.login(secrets)?;
    let options = OptsBuilder::default()
        .ip_or_hostname(&server.hosts[0].name)
        .tcp_port(server.hosts[0].port)
        .user(Some(login.user.as_str()))
        .pass(login.password.as_ref().map(|password| password.as_str()))
        .db_name(server.database.as_deref());
    if server.encryption == Encryption::Never {
        return Ok(options);
    }
    // The client asks for the provider of the process. Another one that is set already is as good.
    drop(aws_lc_rs::default_provider().install_default());
    let mut tls = SslOpts::default();
    if let Some((certificate, key)) = &server.tls.identity {
        let read = |name: &str| secrets.read(name).map(|text| text.as_bytes().to_vec());
        tls =
            tls.with_client_identity(Some(ClientIdentity::new(read(certificate)?.into(), read(key)?.into())));
    }
    // The client has no way to verify all but the name.
    if matches!(server.verified(), Encryption::Authority | Encryption::Full) {
        let authorities = authorities(server, secrets)?.into_iter().map(Into::into).collect();
        tls = tls.with_disable_built_in_roots(true).with_root_certs(authorities);
    } else {
        tls = tls.with_danger_accept_invalid_certs(true);
    }
    Ok(options.ssl_opts(tls))
}

fn authorities(server: &Server, secrets: &Secrets) -> Result<Vec<Vec<u8>>, String> {
    if let Some(name) = &server.tls.ca {
        return Ok(vec![secrets.read(name)?.as_bytes().to_vec()]);
    }
    // One that cannot be read would spoil all.
    let found = rustls_native_certs::load_native_certs().certs.into_iter();
    let found: Vec<_> =
        found.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok()).collect();
    if found.is_empty() {
        return Err("no system CA certificates found: set the option ca".to_owned());
    }
    Ok(found.into_iter().map(|certificate| certificate.to_vec()).collect())
}
