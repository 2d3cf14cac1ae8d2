//! Brings a batch of updates to the owner of their session, so that none counts twice.
//!
//! When an answer is lost, the batch may have counted. Updates with a name are sent again, because the session knows
//! them again. The senders of the others are told that their outcome is unknown.

use crate::ids::SessionId;
use crate::node::Node;
use crate::node::relay::search::{Owner, Search};
use crate::node::relay::{Failure, Relay};
use crate::protocol::costs::Reach;
use crate::runtime::mistake::Mistake;
use crate::session::messages::CostVerdicts;
use crate::session::solve::{CostVerdict, SourcedDelta};
use crate::swarm::message::{Answer, Question};
use crate::swarm::node_error::NodeError;

/// Updates, and the verdicts of those that are not sent any more.
struct Batch(Vec<(SourcedDelta, Option<CostVerdict>)>);

impl Batch {
    fn undecided(&self) -> Vec<SourcedDelta> {
        self.0
            .iter()
            .filter(|(_, verdict)| verdict.is_none())
            .map(|(update, _)| update.clone())
            .collect()
    }

    /// Gives this verdict to the undecided updates that `is_meant` picks. Tells whether that was the last of them.
    fn decide(&mut self, verdict: &CostVerdict, is_meant: fn(&SourcedDelta) -> bool) -> bool {
        for (_, own) in self.0.iter_mut().filter(|(update, _)| is_meant(update)) {
            own.get_or_insert_with(|| verdict.clone());
        }
        !self.0.is_empty() && self.0.iter().all(|(_, verdict)| verdict.is_some())
    }

    /// The node that was taken for the owner has not answered as one.
    fn forget_owner(&mut self) {
        for (_, verdict) in &mut self.0 {
            verdict.take_if(|it| matches!(it, CostVerdict::Elsewhere(..)));
        }
    }

    /// One verdict for each update. The outcome is unknown of those for which the owner has given none.
    fn verdicts(self, of_owner: Option<CostVerdicts>) -> CostVerdicts {
        let standing = of_owner.as_ref().and_then(|it| it.standing);
        let mut given = of_owner.into_iter().flat_map(|it| it.verdicts);
        let verdicts = self
            .0
            .into_iter()
            .map(|(_, own)| own.or_else(|| given.next()).unwrap_or(CostVerdict::OutcomeUnknown));
        CostVerdicts { verdicts: verdicts.collect(), standing }
    }
}

impl Node {
    pub(super) async fn relay_updates(
        &self,
        relay: &Relay,
        session: SessionId,
        updates: Vec<SourcedDelta>,
    ) -> Result<CostVerdicts, NodeError> {
        let mut batch = Batch(updates.into_iter().map(|update| (update, None)).collect());
        let mut search = Search::new(self, relay, session);
        loop {
            batch.forget_owner();
            let answered = match search.owner().await {
                Ok(owner) => {
                    if let Owner::Peer(peer) = owner {
                        // The owner is asked even if nothing is left: the session may not be there for this caller.
                        batch.decide(&CostVerdict::Elsewhere(session, peer.address), |it| {
                            it.reach == Reach::ThisNode
                        });
                    }
                    self.ask_owner(relay, owner, session, Question::Costs(batch.undecided())).await
                }
                Err(failure) => Err(failure),
            };
            let failure = match answered {
                Ok(Answer::Verdicts(verdicts)) => return Ok(batch.verdicts(Some(verdicts))),
                Ok(_) => return Ok(batch.verdicts(None)),
                // The session has gone without a word, or the word did not fit a message.
                Err(Failure::There(peer, NodeError::Stopped | NodeError::NotRelayed)) => {
                    Failure::Unanswered(peer)
                }
                Err(failure) => failure,
            };
            if matches!(failure, Failure::Unanswered(_))
                && !self.parts.environment.makes(Mistake::RepeatsUnnamedUpdates)
                && batch.decide(&CostVerdict::OutcomeUnknown, |it| it.source.is_none())
            {
                return Ok(batch.verdicts(None));
            }
            match search.go_on_after(failure).await {
                Ok(()) => {}
                // An error would say that nothing was applied.
                Err(_) if search.has_lost_an_answer() => return Ok(batch.verdicts(None)),
                Err(error) => return Err(error),
            }
        }
    }
}
