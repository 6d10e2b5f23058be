//! Generates the Secrets of a release inside Kubernetes. A chart that is rendered without access to the cluster cannot
//! reuse existing values, so random ones in its output would replace the credentials at every apply.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, CertifiedKey, KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Map, Value, json};

use super::kubernetes::Kubernetes;
use crate::exit::{Exit, Failure};
use crate::out;

pub(super) async fn create(
    credentials: Option<String>,
    metrics: Option<String>,
    certificate: Option<String>,
    dns_names: Vec<String>,
    metadata: &str,
) -> Result<(), Failure> {
    let metadata: Map<String, Value> = serde_json::from_str(metadata)
        .map_err(|error| Failure::new(Exit::Usage, format!("--metadata: {error}")))?;
    let mut secrets = Vec::new();
    if let Some(name) = credentials {
        let data = json!({ "join-secret": random()?, "api-token": random()?, "password": random()? });
        secrets.push((name, "Opaque", data));
    }
    if let Some(name) = metrics {
        secrets.push((name, "Opaque", json!({ "metrics-token": random()? })));
    }
    if let Some(name) = certificate {
        let made = self_signed(dns_names)
            .map_err(|error| Failure::new(Exit::Error, format!("cannot generate a certificate: {error}")))?;
        let (public, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        secrets.push((
            name,
            "kubernetes.io/tls",
            json!({ "tls.crt": public, "ca.crt": public, "tls.key": key }),
        ));
    }
    let kubernetes = Kubernetes::in_cluster()?;
    for (name, kind, data) in secrets {
        let mut secret = json!({ "metadata": metadata, "type": kind, "stringData": data });
        secret["metadata"]["name"] = json!(name);
        let created = kubernetes.create_secret(&secret).await?;
        out::say(&format!("Secret {name} {}", if created { "created" } else { "already exists" }));
    }
    Ok(())
}

/// rcgen's default validity never ends in practice, which suits a certificate that nothing renews.
fn self_signed(dns_names: Vec<String>) -> Result<CertifiedKey<KeyPair>, rcgen::Error> {
    let signing_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let cert = CertificateParams::new(dns_names)?.self_signed(&signing_key)?;
    Ok(CertifiedKey { cert, signing_key })
}

/// 48 alphanumeric characters, like those that the chart generates.
fn random() -> Result<String, Failure> {
    let mut bytes = [0; 36];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Failure::new(Exit::Error, "the system random number generator is unavailable"))?;
    Ok(STANDARD.encode(bytes).replace('+', "A").replace('/', "B"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_has_a_p256_key() {
        let made = self_signed(vec!["rookery.example".to_owned()]).unwrap();
        assert_eq!(made.signing_key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
