//! Builds the `object_store` client of each provider.
//!
//! A builder without credentials falls back to the instance metadata service. So every path here either sets credentials,
//! fails, or was asked for that service.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use auth::BadSetting;
use auth_backends::http::Url;
use config::{ArchiveConfig, StorageProvider};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};

use super::describe;
use super::http::Connector;
use super::secrets::Secrets;

const RETRIES: usize = 4;

type Result<T> = std::result::Result<T, BadSetting>;

enum CredentialSource {
    Secrets,
    Workload,
    Instance,
}

/// Everything about a bucket that stays the same when its secrets are rotated.
pub(super) struct Bucket {
    pub provider: StorageProvider,
    pub name: String,
    pub config: ArchiveConfig,
    pub connector: Connector,
    /// The variables that the platform injects into a pod with a workload identity.
    pub environment: BTreeMap<String, String>,
}

/// The value of [`Bucket::environment`] for this process.
pub(super) fn process_environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name.starts_with("AWS_") || name.starts_with("AZURE_"))
        .collect()
}

impl Bucket {
    /// Sends no request. Blocks.
    pub fn client(&self, secrets: &Secrets) -> Result<Arc<dyn ObjectStore>> {
        let source = self.credential_source(secrets)?;
        match self.provider {
            StorageProvider::S3 => self.s3(source, secrets),
            StorageProvider::Azure => self.azure(source, secrets),
            StorageProvider::Google => self.google(source, secrets),
        }
    }

    fn credential_source(&self, secrets: &Secrets) -> Result<CredentialSource> {
        let (key, source) = match (self.config.workload_identity, self.config.instance_credentials) {
            (false, false) => return Ok(CredentialSource::Secrets),
            (true, false) => ("workload_identity", CredentialSource::Workload),
            (false, true) => ("instance_credentials", CredentialSource::Instance),
            (true, true) => {
                return Err(BadSetting::new("workload_identity", "and instance_credentials are both set"));
            }
        };
        if *secrets != Secrets::default() {
            return Err(BadSetting::new(key, "and an access key are both set"));
        }
        Ok(source)
    }

    fn s3(&self, source: CredentialSource, secrets: &Secrets) -> Result<Arc<dyn ObjectStore>> {
        if !is_host_label(&self.config.region) {
            return Err(BadSetting::new("region", "must be a name such as eu-central-1"));
        }
        let mut builder = match source {
            CredentialSource::Secrets => {
                let (Some(id), Some(secret)) = (&secrets.access_key_id, &secrets.secret_access_key) else {
                    return Err(needs_credentials(
                        "set archive.access_key_id and archive.secret_access_key_file, or put access-key-id and \
                         secret-access-key into archive.credentials_dir",
                    ));
                };
                let builder = AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret);
                match &secrets.session_token {
                    Some(token) => builder.with_token(token),
                    None => builder,
                }
            }
            CredentialSource::Workload => self.eks_identity()?,
            CredentialSource::Instance => AmazonS3Builder::new(),
        };
        if let Some(mut endpoint) = self.endpoint() {
            // `object_store` expects a virtual-hosted endpoint to include the bucket.
            if self.config.virtual_hosted {
                let host = self.config.endpoint.as_ref().and_then(|url| url.uri().host()).unwrap_or_default();
                if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
                    return Err(BadSetting::new("virtual_hosted", "needs a host name in archive.endpoint"));
                }
                endpoint = endpoint.replacen("://", &format!("://{}.", self.name), 1);
            }
            builder = builder.with_endpoint(endpoint);
        }
        let store = builder
            .with_bucket_name(&self.name)
            .with_region(&self.config.region)
            .with_virtual_hosted_style_request(self.config.virtual_hosted)
            // Object Lock rejects an upload without a checksum. The signature needs this digest anyway.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_retry(retry())
            .with_http_connector(self.connector.clone())
            .build();
        Ok(Arc::new(store.map_err(|error| BadSetting::new("url", describe(&error)))?))
    }

    /// IRSA takes precedence over Pod Identity, as in the AWS SDKs.
    fn eks_identity(&self) -> Result<AmazonS3Builder> {
        if let Some(role) = self.variable("AWS_ROLE_ARN")
            && let Some(token_file) = self.variable("AWS_WEB_IDENTITY_TOKEN_FILE")
        {
            let session = self.variable("AWS_ROLE_SESSION_NAME").unwrap_or("rookery");
            let builder = AmazonS3Builder::new()
                .with_config(AmazonS3ConfigKey::RoleArn, role)
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file)
                .with_config(AmazonS3ConfigKey::RoleSessionName, session);
            return Ok(match self.token_service("AWS_ENDPOINT_URL_STS")? {
                Some(url) => builder.with_config(AmazonS3ConfigKey::StsEndpoint, url),
                None => builder,
            });
        }
        if let Some(url) = self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")
            && let Some(token_file) = self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
        {
            return Ok(AmazonS3Builder::new()
                .with_config(AmazonS3ConfigKey::ContainerCredentialsFullUri, url)
                .with_config(AmazonS3ConfigKey::ContainerAuthorizationTokenFile, token_file));
        }
        Err(no_identity(
            "AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE (IRSA), or AWS_CONTAINER_CREDENTIALS_FULL_URI and \
             AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE (Pod Identity)",
        ))
    }

    fn azure(&self, source: CredentialSource, secrets: &Secrets) -> Result<Arc<dyn ObjectStore>> {
        if !is_host_label(&self.config.account) {
            return Err(BadSetting::new("account", "must be the name of the storage account"));
        }
        let builder = MicrosoftAzureBuilder::new();
        let mut builder = match source {
            CredentialSource::Secrets => match (&secrets.account_key, &secrets.sas_token) {
                (Some(key), None) => {
                    // The library's error would quote part of the key.
                    if object_store::azure::AzureAccessKey::try_new(key).is_err() {
                        return Err(BadSetting::new("credentials_dir", "account-key is not valid base64"));
                    }
                    builder.with_credential_type("access_key").with_access_key(key)
                }
                (None, Some(token)) => {
                    let pairs = object_store::azure::split_sas(token)
                        .map_err(|_| BadSetting::new("credentials_dir", "sas-token is not a query string"))?;
                    builder.with_credential_type("sas_token").with_sas_authorization(pairs)
                }
                _ => {
                    return Err(needs_credentials(
                        "put either account-key or sas-token into archive.credentials_dir",
                    ));
                }
            },
            CredentialSource::Workload => self.aks_identity()?,
            CredentialSource::Instance => builder.with_credential_type("managed_identity"),
        };
        if let Some(endpoint) = self.endpoint() {
            builder = builder.with_endpoint(endpoint);
        }
        let store = builder
            .with_account(&self.config.account)
            .with_container_name(&self.name)
            .with_retry(retry())
            .with_http_connector(self.connector.clone())
            .build();
        Ok(Arc::new(store.map_err(|error| BadSetting::new("url", describe(&error)))?))
    }

    fn aks_identity(&self) -> Result<MicrosoftAzureBuilder> {
        let required = |name| {
            self.variable(name)
                .ok_or_else(|| no_identity("AZURE_CLIENT_ID, AZURE_TENANT_ID and AZURE_FEDERATED_TOKEN_FILE"))
        };
        let builder = MicrosoftAzureBuilder::new()
            .with_credential_type("workload_identity")
            .with_client_id(required("AZURE_CLIENT_ID")?)
            .with_tenant_id(required("AZURE_TENANT_ID")?)
            .with_federated_token_file(required("AZURE_FEDERATED_TOKEN_FILE")?);
        Ok(match self.token_service("AZURE_AUTHORITY_HOST")? {
            Some(url) => builder.with_authority_host(url),
            None => builder,
        })
    }

    fn google(&self, source: CredentialSource, secrets: &Secrets) -> Result<Arc<dyn ObjectStore>> {
        let mut builder = match (source, &secrets.service_account) {
            (CredentialSource::Secrets, Some(key)) => {
                GoogleCloudStorageBuilder::new().with_service_account_key(key)
            }
            (CredentialSource::Secrets, None) => {
                return Err(needs_credentials("put service-account.json into archive.credentials_dir"));
            }
            // GKE provides a pod's identity through the metadata service.
            (CredentialSource::Workload | CredentialSource::Instance, _) => GoogleCloudStorageBuilder::new(),
        };
        if let Some(endpoint) = self.endpoint() {
            builder = builder.with_base_url(&endpoint);
        }
        let store = builder
            .with_bucket_name(&self.name)
            // Deletions are free, and a batch would need the JSON API as well.
            .with_disable_bulk_delete(true)
            .with_retry(retry())
            .with_http_connector(self.connector.clone())
            .build();
        // The library's error may quote the key.
        let invalid = |_| match secrets.service_account {
            Some(_) => {
                BadSetting::new("credentials_dir", "service-account.json is not a service account key")
            }
            None => {
                BadSetting::new("url", "gcloud's application default credentials are invalid; remove them")
            }
        };
        Ok(Arc::new(store.map_err(invalid)?))
    }

    fn endpoint(&self) -> Option<String> {
        let url = self.config.endpoint.as_ref()?.uri().to_string();
        Some(url.trim_end_matches('/').to_owned())
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The URL in this variable, if the pod's token can be sent there safely.
    fn token_service(&self, variable: &str) -> Result<Option<&str>> {
        let Some(url) = self.variable(variable) else { return Ok(None) };
        if url.parse::<Url>().is_ok_and(|url| !url.is_exposed()) {
            return Ok(Some(url.trim_end_matches('/')));
        }
        Err(BadSetting::new("workload_identity", format!("{variable} must be an https URL")))
    }
}

fn retry() -> RetryConfig {
    RetryConfig { max_retries: RETRIES, ..RetryConfig::default() }
}

fn is_host_label(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

fn needs_credentials(remedy: &str) -> BadSetting {
    let what = format!(
        "needs credentials: {remedy}, or set archive.workload_identity or archive.instance_credentials"
    );
    BadSetting::new("url", what)
}

fn no_identity(variables: &str) -> BadSetting {
    let what = format!("requires {variables}; bind the service account to a role, and recreate the pod");
    BadSetting::new("workload_identity", what)
}
