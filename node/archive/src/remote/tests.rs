//! The transport is a fake that opens no socket, so no mistake here can reach a metadata service.

use std::fs;

use config::StorageProvider::{self, Azure, Google, S3};
use http_body_util::StreamBody;
use hyper::body::Frame;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::*;

const BUCKET_URL: &str = "http://127.0.0.1:1";
const TOKEN_URL: &str = "http://127.0.0.1:2";
const CHUNK_BYTES: usize = 64 << 10;
const MBIT_PER_SECOND: f64 = 125_000.0;

/// Names and contents.
type Files<'a> = &'a [(&'a str, &'a str)];

/// A bucket and a token service.
#[derive(Clone, Debug, Default)]
struct Cloud {
    requests: Arc<Mutex<Vec<HttpRequest>>>,
    /// The body of every response of the token service.
    token_response: &'static str,
    /// The time that a chunk of an object takes, in either direction.
    chunk_time: Duration,
    /// A download hangs after this many chunks.
    hangs_after: Option<usize>,
}

impl Cloud {
    fn object(&self) -> HttpResponseBody {
        let Self { chunk_time, hangs_after, .. } = *self;
        let (sender, mut chunks) = mpsc::channel(1);
        env::spawn(async move {
            for sent in 0..OBJECT_BYTES / CHUNK_BYTES {
                if hangs_after == Some(sent) {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(chunk_time).await;
                let chunk = Frame::data(Bytes::from(vec![7; CHUNK_BYTES]));
                let _ = sender.send(Ok::<_, HttpError>(chunk)).await;
            }
        });
        HttpResponseBody::new(StreamBody::new(futures::stream::poll_fn(move |cx| chunks.poll_recv(cx))))
    }

    fn last_header(&self, name: &str) -> String {
        let requests = self.requests.lock();
        let value = requests.last().unwrap().headers().get(name);
        value.map(|value| value.to_str().unwrap().to_owned()).unwrap_or_default()
    }

    fn urls(&self) -> Vec<String> {
        self.requests.lock().iter().map(|request| request.uri().to_string()).collect()
    }
}

#[async_trait]
impl HttpService for Cloud {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        self.requests.lock().push(request.clone());
        let response = hyper::Response::builder()
            .header("etag", "\"1\"")
            .header("last-modified", "Fri, 01 Jan 2027 00:00:00 GMT");
        let response = if request.uri().to_string().starts_with(TOKEN_URL) {
            response.body(self.token_response.to_owned().into())
        } else if request.method() == "GET" {
            response.header("content-length", OBJECT_BYTES).body(self.object())
        } else {
            let chunks = request.body().content_length().div_ceil(CHUNK_BYTES);
            tokio::time::sleep(self.chunk_time * chunks as u32).await;
            response.body(Bytes::new().into())
        };
        Ok(response.unwrap())
    }
}

struct Setup {
    cloud: Cloud,
    bucket: Bucket,
    dir: TempDir,
}

impl Setup {
    fn new(provider: StorageProvider, cloud: Cloud, files: Files<'_>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write(&dir, files);
        let config = ArchiveConfig {
            endpoint: BUCKET_URL.parse().ok(),
            account: "acme".to_owned(),
            credentials_dir: Some(dir.path().to_owned()),
            ..ArchiveConfig::default()
        };
        let connector = Connector(HttpClient::new(cloud.clone()));
        let bucket = Bucket { provider, name: "b".to_owned(), config, connector, environment: [].into() };
        Self { cloud, bucket, dir }
    }

    fn with_key(cloud: Cloud) -> Self {
        Self::new(S3, cloud, &[("access-key-id", "first\n"), ("secret-access-key", "secret\n")])
    }

    /// A variable without a value names the pod's token file.
    fn with_identity(provider: StorageProvider, response: &'static str, variables: &[(&str, &str)]) -> Self {
        let cloud = Cloud { token_response: response, ..Cloud::default() };
        let mut setup = Self::new(provider, cloud, &[("token", "pod-token")]);
        setup.bucket.config.workload_identity = true;
        let token_file = setup.dir.path().join("token").display().to_string();
        for &(name, value) in variables {
            let value = if value.is_empty() { token_file.clone() } else { value.to_owned() };
            setup.bucket.environment.insert(name.to_owned(), value);
        }
        setup
    }

    fn open(self) -> (Remote, Cloud, TempDir) {
        (Remote::in_bucket(self.bucket, "p").unwrap(), self.cloud, self.dir)
    }

    fn refusal(self) -> BadSetting {
        Remote::in_bucket(self.bucket, "p").err().unwrap()
    }
}

fn write(dir: &TempDir, files: Files<'_>) {
    for (name, content) in files {
        fs::write(dir.path().join(name), content).unwrap();
    }
}

async fn upload(remote: &Remote) {
    assert!(remote.create("o", Bytes::from_static(b"abc")).await.unwrap());
}

#[tokio::test]
async fn an_s3_upload_has_the_checksum_that_object_lock_requires() {
    let (remote, cloud, _dir) = Setup::with_key(Cloud::default()).open();
    upload(&remote).await;
    assert_eq!(cloud.last_header("x-amz-checksum-sha256"), "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
}

#[tokio::test]
async fn a_virtual_hosted_bucket_is_a_subdomain_of_the_endpoint() {
    for (virtual_hosted, endpoint, url) in [
        (false, "https://s3.test:9000/", "https://s3.test:9000/b/p/o"),
        (true, "https://s3.test:9000/", "https://b.s3.test:9000/p/o"),
        (true, "", "https://b.s3.us-east-1.amazonaws.com/p/o"),
    ] {
        let mut setup = Setup::with_key(Cloud::default());
        setup.bucket.config.virtual_hosted = virtual_hosted;
        setup.bucket.config.endpoint = endpoint.parse().ok();
        let (remote, cloud, _dir) = setup.open();
        upload(&remote).await;
        assert_eq!(cloud.urls(), [url]);
    }
    let mut setup = Setup::with_key(Cloud::default());
    setup.bucket.config.virtual_hosted = true;
    assert_eq!(setup.refusal().key, "virtual_hosted", "an IP address has no subdomains");
}

#[tokio::test]
async fn rotated_credentials_apply_to_the_next_request_unless_they_are_unusable() {
    let (remote, cloud, dir) = Setup::with_key(Cloud::default()).open();
    let rotations: [(Files<'_>, &str, &str); 5] = [
        (&[], "first", ""),
        (&[("access-key-id", "second"), ("session-token", "temporary")], "second", "temporary"),
        (&[("access-key-id", "third"), ("secret-access-key", "")], "second", "temporary"),
        (&[("secret-access-key", "two\nlines")], "second", "temporary"),
        (&[("secret-access-key", "new"), ("session-token", "")], "third", ""),
    ];
    for (files, id, token) in rotations {
        write(&dir, files);
        upload(&remote).await;
        assert!(cloud.last_header("authorization").contains(&format!("Credential={id}/")), "{files:?}");
        assert_eq!(cloud.last_header("x-amz-security-token"), token);
    }
}

#[tokio::test]
async fn a_rotated_secret_access_key_file_is_reloaded() {
    let mut setup = Setup::new(S3, Cloud::default(), &[("key", "old")]);
    setup.bucket.config.credentials_dir = None;
    setup.bucket.config.access_key_id = "id".to_owned();
    setup.bucket.config.secret_access_key_file = Some(setup.dir.path().join("key"));
    let client = RotatingClient::new(setup.bucket).unwrap();
    let old = client.reload();
    assert!(Arc::ptr_eq(&old, &client.reload()));
    write(&setup.dir, &[("key", "new")]);
    assert!(!Arc::ptr_eq(&old, &client.reload()));
    assert_eq!(client.current.lock().secrets.secret_access_key.as_deref(), Some("new"));
}

#[tokio::test]
async fn irsa_exchanges_the_token_of_the_pod_once_for_many_requests() {
    let response = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
        <AccessKeyId>role</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken>\
        <Expiration>2100-01-01T00:00:00Z</Expiration>\
        </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
    let variables =
        [("AWS_ROLE_ARN", "arn"), ("AWS_WEB_IDENTITY_TOKEN_FILE", ""), ("AWS_ENDPOINT_URL_STS", TOKEN_URL)];
    let (remote, cloud, _dir) = Setup::with_identity(S3, response, &variables).open();
    upload(&remote).await;
    upload(&remote).await;
    let urls = cloud.urls();
    assert!(urls[0].contains("RoleArn=arn") && urls[0].contains("WebIdentityToken=pod-token"), "{urls:?}");
    assert_eq!(urls.len(), 3);
    assert!(cloud.last_header("authorization").contains("Credential=role/"));
    assert_eq!(cloud.last_header("x-amz-security-token"), "session");
}

#[tokio::test]
async fn pod_identity_renews_expired_credentials_with_the_current_token() {
    let response = r#"{"AccessKeyId": "role", "SecretAccessKey": "s", "Token": "session",
        "Expiration": "2020-01-01T00:00:00Z"}"#;
    let variables =
        [("AWS_CONTAINER_CREDENTIALS_FULL_URI", TOKEN_URL), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "")];
    let (remote, cloud, dir) = Setup::with_identity(S3, response, &variables).open();
    upload(&remote).await;
    write(&dir, &[("token", "renewed")]);
    upload(&remote).await;
    assert_eq!(cloud.last_header("x-amz-security-token"), "session");
    let requests = cloud.requests.lock();
    assert_eq!(requests[0].headers()["authorization"], "pod-token");
    assert_eq!(requests[2].headers()["authorization"], "renewed");
}

#[tokio::test]
async fn azure_accepts_a_workload_identity_an_account_key_or_a_sas_token() {
    let variables = [
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_FEDERATED_TOKEN_FILE", ""),
        ("AZURE_AUTHORITY_HOST", "http://127.0.0.1:2/"),
    ];
    let response = r#"{"access_token": "granted", "expires_in": 3600}"#;
    let (remote, cloud, _dir) = Setup::with_identity(Azure, response, &variables).open();
    upload(&remote).await;
    assert_eq!(
        cloud.urls(),
        [format!("{TOKEN_URL}/tenant/oauth2/v2.0/token"), format!("{BUCKET_URL}/b/p/o")]
    );
    assert_eq!(cloud.last_header("authorization"), "Bearer granted");

    let (remote, cloud, dir) = Setup::new(Azure, Cloud::default(), &[("account-key", "a2V5")]).open();
    upload(&remote).await;
    assert!(cloud.last_header("authorization").starts_with("SharedKey acme:"));
    write(&dir, &[("account-key", ""), ("sas-token", "?sv=1&sig=x")]);
    upload(&remote).await;
    assert_eq!(cloud.urls()[1], format!("{BUCKET_URL}/b/p/o?sv=1&sig=x"));
}

#[test]
fn incomplete_credentials_are_refused_instead_of_falling_back_to_instance_metadata() {
    for provider in [S3, Azure, Google] {
        let refusal = Setup::new(provider, Cloud::default(), &[("access-key-id", "id")]).refusal();
        assert_eq!(refusal.key, "url", "{provider:?}");
    }
    let exposed = ("AWS_ENDPOINT_URL_STS", "http://sts.test");
    let identities: [(StorageProvider, &[(&str, &str)]); 5] = [
        (S3, &[]),
        (S3, &[("AWS_ROLE_ARN", "arn"), ("AWS_CONTAINER_CREDENTIALS_FULL_URI", TOKEN_URL)]),
        (S3, &[("AWS_ROLE_ARN", "arn"), ("AWS_WEB_IDENTITY_TOKEN_FILE", ""), exposed]),
        (Azure, &[]),
        (Azure, &[("AZURE_CLIENT_ID", "client"), ("AZURE_TENANT_ID", "tenant")]),
    ];
    for (provider, variables) in identities {
        assert_eq!(Setup::with_identity(provider, "", variables).refusal().key, "workload_identity");
    }
}

#[test]
fn an_invalid_secret_is_refused_without_being_quoted() {
    for (provider, name) in [(Azure, "account-key"), (Azure, "sas-token"), (Google, "service-account.json")] {
        let refusal = Setup::new(provider, Cloud::default(), &[(name, "\"hunter2\"")]).refusal();
        assert_eq!(refusal.key, "credentials_dir");
        assert!(refusal.what.contains(name) && !refusal.what.contains("hunter2"), "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_object_crosses_its_share_of_a_slow_link() {
    let sharing = |transfers: f64| {
        let chunk_time = Duration::from_secs_f64(transfers * CHUNK_BYTES as f64 / MBIT_PER_SECOND);
        Setup::with_key(Cloud { chunk_time, ..Cloud::default() }).open()
    };
    // A leader uploads a segment and a base at once, and a restore fetches eight segments.
    let (remote, _, _dir) = sharing(2.0);
    assert!(remote.create("o", vec![7; OBJECT_BYTES].into()).await.unwrap());
    let (remote, _, _dir) = sharing(8.0);
    assert!(remote.get("o").await.unwrap().unwrap() == vec![7_u8; OBJECT_BYTES]);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_hangs_fails_after_the_stall_timeout() {
    let fails_in_time = |result: Result<()>, began: env::Instant| {
        assert!(matches!(result, Err(Error::Unavailable(_))));
        assert_eq!((env::now() - began).as_secs(), STALL_TIMEOUT.as_secs());
    };
    let (remote, _, _dir) = Setup::with_key(Cloud { hangs_after: Some(3), ..Cloud::default() }).open();
    let began = env::now();
    fails_in_time(remote.get("o").await.map(drop), began);

    let (remote, _, _dir) =
        Setup::with_key(Cloud { chunk_time: 100 * STALL_TIMEOUT, ..Cloud::default() }).open();
    let began = env::now();
    fails_in_time(remote.create("o", Bytes::from_static(b"abc")).await.map(drop), began);
}
