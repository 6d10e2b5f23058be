//! Text that applies to all routes.

use crate::request::{DEFAULT_PAGE, MAX_PAGE};

/// The introduction, in Markdown.
pub(super) const ABOUT: &str = "\
Every node answers for the whole cluster, on port 18083 (`api.bind`) and on a Unix socket, `api.sock` in its data
directory. Bodies are JSON unless a route says otherwise. Requests with unknown fields or parameters are refused. New
releases may add fields to responses.

Path parameters are percent-encoded: the client `a/b` is `/api/v1/clients/a%2Fb`.

## Authentication

Send an API key as `Authorization: Bearer KEY`, or by HTTP Basic with the key's name as user and the key as password.
Each route needs a role: a `viewer` reads what is not private, an `operator` also manages clients, messages and running
nodes, an `admin` may do everything. The service roles `publisher` and `groups` may use only the routes that name them,
optionally within a topic filter; an `operator` may use those too. Probes need no key. Neither does the Unix socket, nor,
until the first key or token exists, a program on the node's machine.

## Pages

Listings are split into pages. `next` is the `cursor` of the next page, and `null` on the last page. A page may have few
items, or none, even if more follow. `unanswered` names nodes that did not answer: what only they know is missing.

## Errors

Error responses have the body `{\"error\": {\"code\": \"not_found\", \"message\": \"there is no client a\"}}`: `code` is
for programs, `message` for people. Only a failed probe has a body of its own, with the reasons.
";

/// The description of a parameter by name, unless its type has one.
pub(super) fn parameter_description(parameter: &str) -> Option<String> {
    let text = match parameter {
        "cursor" => "`next` of the previous page; without it, the first page.",
        "id" => "Client id.",
        "letter" => "Id of a dead letter.",
        "limit" => {
            return Some(format!("Most items on the page: {DEFAULT_PAGE} by default, at most {MAX_PAGE}."));
        }
        "node" => "Name or id of a node, or `@self` for the answering node.",
        "topic" => "Topic, with its slashes percent-encoded.",
        _ => return None,
    };
    Some(text.to_owned())
}
