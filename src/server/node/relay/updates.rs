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

/// A client's updates on their way to the node that owns the session. An update that must not be
/// sent or resent is paired with the verdict to report for it.
struct Batch(Vec<(SourcedUpdate, Option<UpdateVerdict>)>);

impl Batch {
    fn undecided(&self) -> Vec<SourcedUpdate> {
        self.0
            .iter()
            .filter(|(_, verdict)| verdict.is_none())
            .map(|(update, _)| update.clone())
            .collect()
    }

    /// Assigns `verdict` to the updates that have none yet and match `predicate`, so that they are
    /// not forwarded to the session's owner. Returns whether there are updates and all now have a
    /// verdict.
    fn decide(&mut self, verdict: &UpdateVerdict, predicate: fn(&SourcedUpdate) -> bool) -> bool {
        for (_, slot) in self.0.iter_mut().filter(|(update, _)| predicate(update)) {
            slot.get_or_insert_with(|| verdict.clone());
        }
        !self.0.is_empty() && self.0.iter().all(|(_, verdict)| verdict.is_some())
    }

    /// Clears the `OwnedElsewhere` verdicts of updates before forwarding is retried, because a
    /// different node may turn out to own the session.
    fn clear_redirects(&mut self) {
        for (_, verdict) in &mut self.0 {
            verdict.take_if(|verdict| matches!(verdict, UpdateVerdict::OwnedElsewhere(..)));
        }
    }

    /// Returns one verdict per update, in order, combining those decided on this node with those
    /// returned by the session's owner. Updates without a verdict get `OutcomeUnknown`.
    fn into_verdicts(self, from_owner: Option<UpdateVerdicts>) -> UpdateVerdicts {
        let persistence = from_owner.as_ref().and_then(|reply| reply.persistence);
        let mut owner_verdicts = from_owner.into_iter().flat_map(|reply| reply.verdicts);
        let verdicts = self.0.into_iter().map(|(_, slot)| {
            slot.or_else(|| owner_verdicts.next()).unwrap_or(UpdateVerdict::OutcomeUnknown)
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
        let mut batch = Batch(updates.into_iter().map(|update| (update, None)).collect());
        let mut lookup = OwnerLookup::new(self, relay, session);
        loop {
            batch.clear_redirects();
            let result = match lookup.owner().await {
                Ok(owner) => {
                    if let Owner::Peer(peer) = owner {
                        // Query the owner even if no updates remain, because the session may not be
                        // visible to this caller.
                        batch.decide(
                            &UpdateVerdict::OwnedElsewhere(session, peer.address),
                            |update| update.propagation == Propagation::LocalOnly,
                        );
                    }
                    self.request_owner(
                        relay,
                        owner,
                        session,
                        SessionRequest::Update(batch.undecided()),
                    )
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
