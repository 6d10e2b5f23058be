//! Text that applies to all routes.

use crate::request::{DEFAULT_PAGE, MAX_PAGE};

/// The introduction, in Markdown.
pub(super) const ABOUT: &str = "\
Every node serves the API for the whole cluster, on port 18083 (`api.bind`) and on the Unix socket `api.sock` in its data
directory. Bodies are JSON unless noted otherwise. Requests with unknown fields or parameters are rejected. New
releases may add fields to responses.

Path parameters are percent-encoded: the client `a/b` is `/api/v1/clients/a%2Fb`.

## Authentication

Send an API key as `Authorization: Bearer KEY`, or use HTTP Basic authentication with the key's name as the username and
the key as the password. Each endpoint requires a role: `viewer` reads non-sensitive data, `operator` also manages clients,
messages and running nodes, and `admin` has full access. The service roles `publisher` and `groups` are limited to the
endpoints that list them, optionally within a topic filter; `operator` includes both. `reviewer` may use only the
endpoints that `rookery apply --dry-run` reads, and gets flows without their literal secrets. Health probes and the Unix socket
require no key. Neither do requests from the node's own machine, until the cluster has had a user, a key, an ACL rule, a
tenant or any authentication. Without a key, `/metrics` omits the series that name something.

With single sign-on (`api.oidc`), a JWT from the OpenID provider is accepted as a bearer token too, and requests from the
node's own machine always need credentials.

## Tenants

With the query parameter `tenant`, a request is confined to that tenant, and uses its local names and topics. Endpoints
that do not list the parameter reject it. A key that is limited to a tenant implies it, and may use only the endpoints
marked with † (`x-tenant-keys`).

## Consistency

A response reflects every change that had returned before the request was sent, on any node. A node that cannot confirm
this with a quorum within 5 seconds answers 503.

The endpoints marked with ‡ (`x-without-lease`) are served regardless, for troubleshooting and recovery. If their response
may be stale, it has the header `Rookery-Stale: true`. Such a node cannot rule out that an API key was revoked, so it
accepts keys only for metrics, the status of the cluster, its nodes and its archive, the CA, the log filter and this
document. The Unix socket, `api.token` and single sign-on outside tenants work for all.

## Pagination

To get the next page of a listing, pass its `next` value as `cursor`; `next` is `null` on the last page. A page may be
short or empty even if more follow. `unanswered` lists the nodes that did not respond, whose local data is missing.

## Concurrency

Reads and large uploads share a memory budget on each node. A key or a tenant that has used up its share waits, and gets 503
after 15 seconds. While other callers wait for memory, a transfer that takes more than 5 seconds is aborted.

## Errors

Error responses have the body `{\"error\": {\"code\": \"not_found\", \"message\": \"no such endpoint\"}}`: `code` is
machine-readable, and `message` is human-readable. Failed health probes return their own body, with the reasons.

An error in a list identifies the item by its value, by a zero-based JSON path such as `[41].qos`, or by a number counted
from 1, such as `message 42: qos`.
";

/// The description of a parameter by name, unless its type has one.
pub(super) fn parameter_description(parameter: &str) -> Option<String> {
    let text = match parameter {
        "cursor" => "The `next` value of the previous page. Omit it for the first page.",
        "id" => "Client ID.",
        "job" => "Job ID, as workers see it.",
        "letter" => "Dead letter ID.",
        "limit" => {
            return Some(format!("Page size: {DEFAULT_PAGE} by default, at most {MAX_PAGE}."));
        }
        "node" => "Node name or ID, or `@self` for the node that handles the request.",
        "tenant" => "Confine the request to this tenant, and use its local names and topics.",
        "topic" => "Topic, with its slashes percent-encoded.",
        _ => return None,
    };
    Some(text.to_owned())
}
