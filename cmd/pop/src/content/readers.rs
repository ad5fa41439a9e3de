//! Who can read the public content of a node.

use pop_rpc::{Client, NoParams};

use crate::output::Output;

/// A node announces its roots to other nodes, so the CID is no secret.
const PUBLIC: &str = "public: anyone who can reach this node can find and read it";
const MEMBERS: &str =
    "only members of the cluster can fetch it from this node, because peer_access is members";

/// The readers that the settings of a node admit.
#[derive(Clone, Copy)]
pub(super) enum Readers {
    All,
    Members,
    MembersAndGateway,
}

impl Readers {
    /// Asks the daemon for its settings, unless the output is JSON. In any doubt, the content counts as public.
    pub(super) async fn load(client: &Client, output: Output) -> Self {
        if output.json {
            return Self::All;
        }
        let Ok(settings) = client.config_show(NoParams {}).await else { return Self::All };
        let is = |key: &str, text: &str| settings.0.get(key).is_some_and(|found| found.value == text);
        if !is("peer_access", "members") {
            Self::All
        } else if is("gateway_listen", "") || is("gateway_serve", "none") {
            Self::Members
        } else {
            Self::MembersAndGateway
        }
    }

    /// Returns who can read public content.
    pub(super) fn describe(self) -> String {
        match self {
            Self::All => PUBLIC.to_owned(),
            Self::Members => format!("{MEMBERS}. They pass it on as their own settings allow"),
            Self::MembersAndGateway => {
                format!("public for the clients of the gateway; among other nodes, {MEMBERS}")
            }
        }
    }

    /// Returns a note if a ticket does not work for every node.
    pub(super) const fn ticket_note(self) -> Option<&'static str> {
        match self {
            Self::All => None,
            Self::Members | Self::MembersAndGateway => Some(
                "note: with peer_access members, the ticket works only for members of the cluster; for others, use --link or --standalone",
            ),
        }
    }
}
