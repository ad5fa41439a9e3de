//! A ticket of the cluster to which a node already belongs.
//!
//! It introduces a member that has joined while this node was away, or renews an invitation that a removal has undone.

use std::sync::Arc;

use pop_api_error::{ApiError, Result};
use pop_cluster::records::{MEMBER_FOLDER, Record};
use pop_net::PeerId;
use pop_store::Batch;

use super::{INVITATIONS, Invitation, JoinRequest, JoinResponse, JoiningHosts};
use crate::cluster::profile::MemberProfile;
use crate::cluster::rights::{record_error, refusal};
use crate::cluster::roster::Roster;

impl Roster {
    /// Returns to the cluster of this node, and returns its name there, or `None` if it may join like a new node.
    pub(super) async fn rejoin(&self, invitation: &Invitation) -> Result<Option<String>> {
        if self.links().link(&invitation.peer).is_some() {
            return Ok(None);
        }
        let request = JoinRequest::Rejoin {
            secret: invitation.secret,
            profile: Box::new(MemberProfile { addresses: Vec::new(), ..self.own_profile() }),
            is_private: invitation.is_private(),
        };
        let response = if self.cluster().is_signing() { self.ask(invitation, &request).await? } else { None };
        let returned = match response {
            Some(JoinResponse::Accepted { name, inviter, roster }) => {
                self.record_return(invitation, &inviter, &name, roster).await?.then_some(name)
            }
            Some(JoinResponse::Refused { why, hint }) => return Err(refusal(why, hint)),
            None => None,
        };
        if returned.is_some() {
            return Ok(returned);
        }
        self.check_not_removed()?;
        if self.links().has_members() { Err(other_cluster_error(invitation)) } else { Ok(None) }
    }

    /// Answers a node that has a cluster, if that is the cluster of this node.
    pub(super) async fn on_rejoin(
        &self,
        peer: PeerId,
        hash: [u8; 32],
        profile: MemberProfile,
        is_private: bool,
    ) -> Option<JoinResponse> {
        if self.links().link(&peer).is_none() && !self.is_excluded(&peer) {
            return None;
        }
        let admission = async {
            // Its sites are those of this cluster, so they cannot conflict.
            let name = self.admit(peer, hash, profile, &JoiningHosts::default(), is_private, true).await?;
            self.on_state(move |state| state.apply(Batch::new().delete(INVITATIONS, hash)).map(drop)).await?;
            Ok(name)
        };
        Some(self.to_response(admission.await))
    }

    /// Records what a link to the inviter needs. Returns false unless its `roster` proves that it is a member.
    async fn record_return(
        &self,
        invitation: &Invitation,
        inviter: &MemberProfile,
        name: &str,
        mut roster: Vec<Arc<Record>>,
    ) -> Result<bool> {
        let peer = invitation.peer;
        let grants = self.cluster().rejoin(peer.to_string(), roster.clone()).await.map_err(record_error)?;
        let Some(grants) = grants else { return Ok(false) };
        let own = MemberProfile { name: name.to_owned(), ..self.own_profile() };
        self.write_profile(self.own_id(), &own).await.map_err(record_error)?;
        // The inviter's profile starts the stream, in which a removal would exclude the inviter before the grant arrives.
        if !grants.is_empty() && !self.ask::<bool>(invitation, &JoinRequest::Grants(grants)).await? {
            return Err(refusal(
                "the member that has made the ticket cannot store records",
                "run `pop doctor` there, and join with the same ticket",
            ));
        }
        if invitation.is_private() {
            self.allow_private().await?;
        }
        let key = format!("{MEMBER_FOLDER}{peer}");
        roster.retain(|record| record.key == key);
        self.cluster().receive_ahead(peer.to_string(), roster).await.map_err(record_error)?;
        if self.profile(&peer).is_none() {
            self.write_profile(peer, inviter).await.map_err(record_error)?;
        }
        Ok(true)
    }
}

fn other_cluster_error(invitation: &Invitation) -> ApiError {
    let address = invitation.addresses.first().map(ToString::to_string).unwrap_or_default();
    let hint = format!(
        "to add the other node to this cluster, run `pop connect {address}/p2p/{}` and `pop cluster invite` here, and join there; \
         only if all members are gone for good, run `pop cluster remove NAME` for each, and join again",
        invitation.peer
    );
    refusal("this node already belongs to another cluster", hint)
}
