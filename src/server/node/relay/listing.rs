//! Requests that every node of the cluster answers: the list of sessions, and the nodes' reports.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use weir_policy::access::Permission;
use weir_protocol::status::cluster::NodeReport;
use weir_protocol::status::{ListPosition, ListedSession, SessionPage, SessionStatus};
use weir_session::error::NodeError;
use weir_store::{NodeAddress, Peer};
use weir_swarm::message::{Operation, Response};
use weir_telemetry::LatencyCounts;

use crate::Node;

/// Time for which the status of the cluster waits for the report of another node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The statuses of the sessions on all nodes of a cluster, and the nodes that did not respond.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SessionList {
    pub sessions: Vec<SessionStatus>,
    /// Nodes that did not respond, and whose sessions are therefore missing from the list.
    pub unreachable_nodes: Vec<NodeAddress>,
}

impl Node {
    /// Lists the first `limit` sessions that the nodes of the cluster hold, by [`ListPosition`].
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list(&self, limit: usize) -> Result<SessionList, NodeError> {
        self.list_after(None, limit).await
    }

    /// Returns the `limit` sessions that follow the position `after`, including the persistent ones
    /// that no node holds at the moment.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub async fn list_page(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<SessionPage, NodeError> {
        self.require(Permission::Read)?;
        // One more than the limit shows whether there is another page.
        let (named, loaded) = join(self.list_bound(), self.list_after(after, limit + 1)).await;
        let SessionList { sessions, unreachable_nodes } = loaded?;
        let store_unavailable = named.is_err();

        // An ended session still has its name, but is listed further down.
        let mut loaded_ids = self.ended_sessions().await?;
        loaded_ids.extend(sessions.iter().map(|status| status.internal_id));
        let mut stored = named.unwrap_or_default();
        self.list_damaged(&mut stored);
        let stored = stored.into_iter().filter(|status| !loaded_ids.contains(&status.internal_id));

        let stored = stored.map(ListedSession::Stored);
        let loaded = sessions.into_iter().map(|status| ListedSession::Loaded(Box::new(status)));
        let by_position: BTreeMap<_, _> =
            stored.chain(loaded).map(|listed| (listed.position(), listed)).collect();

        let mut rest = by_position.into_values().filter(|listed| Some(listed.position()) > after);
        let sessions: Vec<_> = rest.by_ref().take(limit).collect();
        let has_next_page = rest.next().is_some();
        let next = if has_next_page { sessions.last().map(ListedSession::position) } else { None };
        Ok(SessionPage {
            sessions,
            next: next.map(|position| position.to_string()),
            unreachable_nodes: unreachable_nodes.iter().map(ToString::to_string).collect(),
            store_unavailable,
        })
    }

    /// Merges the lists of all nodes, and returns its first `limit` sessions after the position `after`.
    pub(crate) async fn list_after(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<SessionList, NodeError> {
        let mut listing = SessionList {
            sessions: self.list_local(after, limit).await?,
            unreachable_nodes: vec![],
        };
        let Some(relay) = &self.inner.relay else { return Ok(listing) };

        relay.refresh_peers().await;
        let other_nodes = relay.other_nodes();
        let requests = other_nodes.iter().map(async |peer| {
            self.request_peer(relay, peer.contact(), Operation::List { after, limit }).await.ok()
        });
        for (peer, response) in other_nodes.iter().zip(join_all(requests).await) {
            if let Some(Response::Sessions(sessions)) = response {
                listing.sessions.extend(sessions);
            } else if self.caller.session_scope.is_none() {
                // The holder of a signed link must not learn the addresses of nodes.
                listing.unreachable_nodes.push(peer.address);
            }
        }

        listing.sessions.sort_by_key(SessionStatus::position);
        listing.sessions.truncate(limit);
        Ok(listing)
    }

    /// Returns each other node with its report, unless it does not respond within `REPORT_TIMEOUT`.
    pub(crate) async fn peer_reports(&self) -> Vec<(Peer, Option<(NodeReport, LatencyCounts)>)> {
        let Some(relay) = &self.inner.relay else { return vec![] };
        let request = async |peer: &Peer| {
            let response = self.request_peer(relay, peer.contact(), Operation::Report);
            match relay.clock().timeout(REPORT_TIMEOUT, response).await? {
                Ok(Response::Report(report)) => Some(*report),
                _ => None,
            }
        };
        let peers = relay.other_nodes();
        let reports = join_all(peers.iter().map(request)).await;
        peers.into_iter().zip(reports).collect()
    }
}
