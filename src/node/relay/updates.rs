//! Brings a batch of updates to the owner of their session, so that none counts twice.
//!
//! When an answer is lost, the batch may have counted. Updates with a name are sent again, because the session knows
//! them again. The senders of the others are told that their outcome is unknown.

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

/// Updates, and the verdicts of those that are not sent any more.
struct Batch(Vec<(SourcedUpdate, Option<UpdateVerdict>)>);

impl Batch {
    fn undecided(&self) -> Vec<SourcedUpdate> {
        self.0
            .iter()
            .filter(|(_, verdict)| verdict.is_none())
            .map(|(update, _)| update.clone())
            .collect()
    }

    /// Gives this verdict to the undecided updates that `predicate` picks. Tells whether that was the last of them.
    fn decide(&mut self, verdict: &UpdateVerdict, predicate: fn(&SourcedUpdate) -> bool) -> bool {
        for (_, slot) in self.0.iter_mut().filter(|(update, _)| predicate(update)) {
            slot.get_or_insert_with(|| verdict.clone());
        }
        !self.0.is_empty() && self.0.iter().all(|(_, verdict)| verdict.is_some())
    }

    /// The node that was taken for the owner has not answered as one.
    fn clear_redirects(&mut self) {
        for (_, verdict) in &mut self.0 {
            verdict.take_if(|it| matches!(it, UpdateVerdict::OwnedElsewhere(..)));
        }
    }

    /// One verdict for each update. The outcome is unknown of those for which the owner has given none.
    fn into_verdicts(self, from_owner: Option<UpdateVerdicts>) -> UpdateVerdicts {
        let persistence = from_owner.as_ref().and_then(|it| it.persistence);
        let mut owner_verdicts = from_owner.into_iter().flat_map(|it| it.verdicts);
        let into_verdicts = self.0.into_iter().map(|(_, slot)| {
            slot.or_else(|| owner_verdicts.next()).unwrap_or(UpdateVerdict::OutcomeUnknown)
        });
        UpdateVerdicts { verdicts: into_verdicts.collect(), persistence }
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
                        // The owner is asked even if nothing is left: the session may not be there for this caller.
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
                // The session has gone without a word, or the word did not fit a message.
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
                // An error would say that nothing was applied.
                Err(_) if lookup.has_lost_response() => return Ok(batch.into_verdicts(None)),
                Err(error) => return Err(error),
            }
        }
    }
}
