//! What `start` prints when the node is ready.

use pop_node::daemon::Ready;

use crate::output;
use crate::play_money::{chain_text, is_play_money};

/// Returns a few lines for a person: who the node is, and how it is reached.
pub(super) fn summary(ready: &Ready) -> String {
    let address = ready.dialable.first().map(ToString::to_string);
    let reach = match &address {
        None => "not reachable: the node does not listen",
        Some(_) if ready.is_public => "from the internet",
        Some(best) if best.starts_with("/ip4/127.") || best.starts_with("/ip6/::1/") => {
            "from this machine only"
        }
        Some(_) => "from this network; not yet tested from the internet",
    };
    let mut rows = vec![("peer id", ready.peer_id.to_string())];
    rows.extend(address.map(|address| ("address", address)));
    rows.push(("reach", reach.to_owned()));
    if !is_play_money(&ready.chain_id) {
        rows.push(("chain", ready.chain_id.clone()));
    }
    rows.extend(server_rows(ready));
    output::fields(&rows)
}

/// Returns all addresses of the node, for logs and scripts.
pub(super) fn details(ready: &Ready) -> String {
    let listeners: Vec<_> = ready.listeners.iter().map(ToString::to_string).collect();
    let mut rows = vec![
        ("peer id", ready.peer_id.to_string()),
        ("listening", listeners.join("\n")),
        ("chain", chain_text(&ready.chain_id)),
        ("control", ready.socket.display().to_string()),
    ];
    rows.extend(server_rows(ready));
    output::fields(&rows)
}

/// Returns a row for each server that the settings enable.
fn server_rows(ready: &Ready) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if let Some(urls) = &ready.gateway {
        rows.push(("gateway", urls.http.clone()));
        rows.extend(urls.network.iter().map(|url| ("network", url.clone())));
        rows.extend(urls.https.iter().map(|url| ("https", url.clone())));
        rows.extend(urls.note.iter().map(|note| ("note", note.clone())));
    }
    rows.extend(ready.admin.iter().map(|address| ("admin", format!("http://{address}"))));
    rows.extend(ready.pages.iter().map(|address| ("pages", format!("ws://{address}"))));
    rows.extend(ready.interledger.iter().map(|address| ("interledger", address.to_string())));
    rows.extend(
        ready
            .settlement
            .iter()
            .map(|address| ("settlement", format!("{address}; `pop accounts engine-url` shows its URL"))),
    );
    rows
}

/// Returns what the user of a ready node can do next. `command` is the prefix of commands for its repo.
pub(super) fn next_step_for_node(command: &str, is_detached: bool) -> String {
    let place = if is_detached { "" } else { " in another terminal" };
    format!("ready; to share a file or directory, run{place}: {command} share PATH")
}

/// Returns what the user of a ready relay can do next: the command for the nodes that should use the relay.
pub(super) fn next_step_for_relay(ready: &Ready) -> String {
    let address = ready.dialable.first().map(ToString::to_string).unwrap_or_default();
    let note = if ready.is_public {
        ""
    } else {
        "\nnote: this address works only in the local network; name a public one with --announce"
    };
    format!("ready; on the nodes that should use this relay, run: pop config add bootstrap {address}{note}")
}
