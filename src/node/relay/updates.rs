//! Relaying of update batches to a session's owner, such that no update is applied twice.
//!
//! If a response is lost, the batch may have been applied. Keyed updates are resent, because the
//! session deduplicates them. Unkeyed updates are reported as having an unknown outcome.

use crate::ids::SessionId;
use crate::node::Node;
use crate::node::relay::owner_lookup::{Owner, OwnerLookup};
use crate::node::relay::{Relay, RelayError};
use crate::protocol::costs::Propagation;
use crate::runtime::seeded_bug::SeededBug;
use crate::session::messages::UpdateVerdicts;
use crate::session::solve::{SourcedUpdate, UpdateVerdict};
use crate::swarm::message::{Query, Response};
use crate::swarm::node_error::NodeError;

/// A batch of updates, each with a verdict if the relay has decided not to send or resend it.
struct Batch(Vec<(SourcedUpdate, Option<UpdateVerdict>)>);

impl Batch {
    fn undecided(&self) -> Vec<SourcedUpdate> {
        self.0
            .iter()
            .filter(|(_, verdict)| verdict.is_none())
            .map(|(update, _)| update.clone())
            .collect()
    }

    /// Assigns `verdict` to the undecided updates that match `predicate`. Returns whether the batch
    /// is nonempty and fully decided.
    fn decide(&mut self, verdict: &UpdateVerdict, predicate: fn(&SourcedUpdate) -> bool) -> bool {
        for (_, slot) in self.0.iter_mut().filter(|(update, _)| predicate(update)) {
            slot.get_or_insert_with(|| verdict.clone());
        }
        !self.0.is_empty() && self.0.iter().all(|(_, verdict)| verdict.is_some())
    }

    /// Clears the `OwnedElsewhere` verdicts before a retry, because the presumed owner may have
    /// been wrong.
    fn clear_redirects(&mut self) {
        for (_, verdict) in &mut self.0 {
            verdict.take_if(|it| matches!(it, UpdateVerdict::OwnedElsewhere(..)));
        }
    }

    /// Merges in the owner's verdicts and returns one per update. Updates without a verdict get
    /// `OutcomeUnknown`.
    fn into_verdicts(self, from_owner: Option<UpdateVerdicts>) -> UpdateVerdicts {
        let persistence = from_owner.as_ref().and_then(|it| it.persistence);
        let mut owner_verdicts = from_owner.into_iter().flat_map(|it| it.verdicts);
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
                        batch.decide(&UpdateVerdict::OwnedElsewhere(session, peer.address), |it| {
                            it.propagation == Propagation::LocalOnly
                        });
                    }
                    self.query_owner(relay, owner, session, Query::Update(batch.undecided())).await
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
                && batch.decide(&UpdateVerdict::OutcomeUnknown, |it| it.source.is_none())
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
