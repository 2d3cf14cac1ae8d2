//! Relaying of update batches to a session's owner, such that no update is applied twice.
//!
//! If a response is lost, the batch may have been applied. Keyed updates are resent, because the
//! session deduplicates them. Unkeyed updates are reported as having an unknown outcome.

use weir_policy::ids::SessionId;
use weir_protocol::costs::Propagation;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_swarm::message::{Response, SessionRequest};

use crate::Node;
use crate::relay::owner_lookup::{Owner, OwnerLookup};
use crate::relay::{Relay, RelayError};

/// A client's updates on their way to the node that owns the session.
struct Batch {
    entries: Vec<BatchEntry>,
}

struct BatchEntry {
    update: SourcedUpdate,
    /// The verdict to report, if the update must not be sent or resent.
    verdict: Option<UpdateVerdict>,
}

impl Batch {
    fn new(updates: Vec<SourcedUpdate>) -> Self {
        let entries = updates.into_iter().map(|update| BatchEntry { update, verdict: None });
        Self { entries: entries.collect() }
    }

    /// Returns the request that sends the undecided updates to `owner`. An update that must not
    /// leave this node is redirected instead, if the owner is a peer.
    fn request_for(&mut self, owner: Owner, session: SessionId) -> SessionRequest {
        if let Owner::Peer(peer) = owner {
            let redirect = UpdateVerdict::OwnedElsewhere(session, peer.address);
            self.decide(&redirect, |update| update.propagation == Propagation::LocalOnly);
        }

        let undecided = self.entries.iter().filter(|entry| entry.verdict.is_none());
        SessionRequest::Update(undecided.map(|entry| entry.update.clone()).collect())
    }

    /// Assigns `verdict` to the updates that have none yet and match `predicate`, so that they are
    /// not forwarded to the session's owner. Returns whether there are updates and all now have a
    /// verdict.
    fn decide(&mut self, verdict: &UpdateVerdict, predicate: fn(&SourcedUpdate) -> bool) -> bool {
        for entry in &mut self.entries {
            if entry.verdict.is_none() && predicate(&entry.update) {
                entry.verdict = Some(verdict.clone());
            }
        }
        !self.entries.is_empty() && self.entries.iter().all(|entry| entry.verdict.is_some())
    }

    /// Clears the `OwnedElsewhere` verdicts of updates before forwarding is retried, because a
    /// different node may turn out to own the session.
    fn clear_redirects(&mut self) {
        for entry in &mut self.entries {
            entry.verdict.take_if(|verdict| matches!(verdict, UpdateVerdict::OwnedElsewhere(..)));
        }
    }

    /// Returns one verdict per update, in order, combining those decided on this node with those
    /// returned by the session's owner. Updates without a verdict get `OutcomeUnknown`.
    fn into_verdicts(self, from_owner: Option<UpdateVerdicts>) -> UpdateVerdicts {
        let persistence = from_owner.as_ref().and_then(|reply| reply.persistence);
        let mut owner_verdicts = from_owner.into_iter().flat_map(|reply| reply.verdicts);
        let verdicts = self.entries.into_iter().map(|entry| {
            entry.verdict.or_else(|| owner_verdicts.next()).unwrap_or(UpdateVerdict::OutcomeUnknown)
        });
        UpdateVerdicts { verdicts: verdicts.collect(), persistence }
    }
}

impl Node {
    pub(super) async fn relay_updates(
        &self,
        relay: &Relay,
        session: SessionId,
        updates: Vec<SourcedUpdate>,
    ) -> Result<UpdateVerdicts, NodeError> {
        let mut batch = Batch::new(updates);
        let mut lookup = OwnerLookup::new(self, relay, session);

        loop {
            batch.clear_redirects();
            let result = match lookup.owner().await {
                Ok(owner) => {
                    // Query the owner even if no updates remain, because the session may not be
                    // visible to this caller.
                    self.request_owner(relay, owner, session, batch.request_for(owner, session))
                        .await
                }
                Err(failure) => Err(failure),
            };

            let failure = match result {
                Ok(Response::Verdicts(verdicts)) => return Ok(batch.into_verdicts(Some(verdicts))),
                Ok(_) => return Ok(batch.into_verdicts(None)),
                // The session stopped without replying, or its reply exceeded the message size
                // limit.
                Err(RelayError::Remote(peer, NodeError::Stopped | NodeError::RelayFailed)) => {
                    RelayError::NoResponse(peer)
                }
                Err(failure) => failure,
            };

            if matches!(failure, RelayError::NoResponse(_))
                && !self.inner.environment.has_seeded_bug(SeededBug::RetriesUnkeyedUpdates)
                && batch.decide(&UpdateVerdict::OutcomeUnknown, |update| update.source.is_none())
            {
                return Ok(batch.into_verdicts(None));
            }

            match lookup.retry_after(failure).await {
                Ok(()) => {}
                // Returning an error would imply that no update was applied.
                Err(_) if lookup.has_lost_response() => return Ok(batch.into_verdicts(None)),
                Err(error) => return Err(error),
            }
        }
    }
}
