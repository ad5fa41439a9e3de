//! The gateway of real daemons.

mod certificates;
mod fetch;
mod import;
mod live;
mod local;
mod only_hosts;
mod quotas;
mod ranges;
mod web_socket;

use pop_testkit::Node;
use pop_testkit::http::{self, HttpResponse, PendingResponse};

/// Sends a GET request to the gateway of a node.
fn send(node: &Node, target: &str, headers: &str) -> PendingResponse {
    http::send(node.gateway().unwrap(), target, headers).unwrap()
}

/// Sends a GET request to the gateway of a node and reads the response.
fn get(node: &Node, target: &str) -> HttpResponse {
    send(node, target, "").read_response().unwrap()
}
