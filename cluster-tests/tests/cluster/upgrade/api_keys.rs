//! Scoped API keys that nodes of either version create and enforce.

use std::net::SocketAddr;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};
use serde_json::{Value, json};

use crate::streams::put;

/// The status and the document of a response.
#[track_caller]
fn request(key: &str, method: &str, api: SocketAddr, path: &str, body: &str) -> (u16, Value) {
    let response = http::request_with_key(key, method, api, &format!("/api/v1/{path}"), body);
    let (status, document) = response.expect("a response");
    (status, serde_json::from_str(&document).unwrap_or_else(|error| panic!("{path}: {error}: {document}")))
}

#[track_caller]
fn secret(key: &Value) -> String {
    key["secret"].as_str().unwrap_or_else(|| panic!("no secret in {key}")).to_owned()
}

pub struct ApiKeys {
    admin: String,
    /// Publisher keys for `chat/#`.
    topic_keys: Vec<String>,
    /// Administrator keys of the tenant `acme`.
    tenant_keys: Vec<String>,
}

impl ApiKeys {
    /// Closes the API to requests without a key.
    pub fn declare(api: SocketAddr) -> Self {
        put(api, "tenants/acme", &json!({}));
        put(api, "tenants/other", &json!({}));
        let admin = json!({ "name": "root", "role": "admin" }).to_string();
        let (_, admin) = http::post(api, "/api/v1/apikeys", &admin).expect("a response");
        let admin = secret(&serde_json::from_str(&admin).expect("JSON"));
        Self { admin, topic_keys: Vec::new(), tenant_keys: Vec::new() }
    }

    /// Adds a key of each kind through node `i`, and checks the scope of all keys on every node.
    pub fn exercise(&mut self, cluster: &Cluster, i: usize) {
        let add =
            |key: Value| secret(&request(&self.admin, "POST", cluster.api(i), "apikeys", &key.to_string()).1);
        self.topic_keys.push(add(json!({ "name": fresh("topic"), "role": "publisher", "topic": "chat/#" })));
        self.tenant_keys.push(add(json!({ "name": fresh("tenant"), "role": "admin", "tenant": "acme" })));
        for api in (1..=cluster.len()).map(|node| cluster.api(node)) {
            for key in &self.topic_keys {
                let publish =
                    |topic| request(key, "POST", api, "publish", &json!({ "topic": topic }).to_string()).0;
                // The node may be without its lease after an election.
                eventually("a publish within the scope", AGREE_TIMEOUT, || {
                    (publish("chat/1") == 200).then_some(())
                });
                assert_eq!(publish("billing/1"), 403, "a publish outside the scope at {api}");
            }
            for key in &self.tenant_keys {
                let (_, page) = request(key, "GET", api, "tenants", "");
                let tenants = page["tenants"].as_array().unwrap_or_else(|| panic!("no tenants in {page}"));
                assert!(matches!(&tenants[..], [only] if only["name"] == "acme"), "{api}: {page}");
            }
        }
    }

    #[track_caller]
    pub fn expect_feature_level(&self, api: SocketAddr, level: u32) {
        eventually(&format!("feature level {level} at {api}"), AGREE_TIMEOUT, || {
            (request(&self.admin, "GET", api, "cluster", "").1["feature_level"] == level).then_some(())
        });
    }
}
