//! Vote counting for one proposal: verifies each validator's vote and builds the quorum
//! certificate.

use std::sync::Arc;

use weir_protocol::verification::certificate::{Certificate, Statement, Vote, VoteKind};
use weir_protocol::verification::certification::{
    Certification, ValidatorOutcome, ValidatorReport,
};
use weir_protocol::verification::validators::ValidatorSet;
use weir_runtime::environment::Environment;
use weir_runtime::seeded_bug::SeededBug;

use crate::evidence::Evidence;
use crate::validator_message::{DeclineReason, Proposal, ValidatorReply};

/// Counts the validators' signed votes on one proposed solution, and builds the certificate once a
/// quorum has confirmed it.
pub(crate) struct Ballot {
    proposal: Arc<Proposal>,
    quorum: usize,
    results: Vec<ValidatorReport>,
    confirmations: Vec<Vote>,
    /// Validly signed validator votes that refute the proposed solution or concern a different
    /// statement. They become evidence if a quorum confirms the solution.
    objections: Vec<Vote>,
    counts_signer_twice: bool,
}

/// The result of asking one validator to vote on a proposed solution: its reply, if it was
/// reachable, and whether it first had to be sent a copy of the system.
#[derive(Debug)]
pub struct ValidatorResult {
    /// The position, in the cluster's validator list, of the validator that was asked to vote.
    pub validator: usize,
    /// The validator's vote on the proposed solution or its reason for declining; `None` if it is
    /// unreachable.
    pub reply: Option<ValidatorReply>,
    pub replica_fetched: bool,
}

impl Ballot {
    pub(crate) fn new(
        proposal: Arc<Proposal>,
        validators: &ValidatorSet,
        environment: &Environment,
    ) -> Self {
        let names = validators.all().iter().map(|validator| validator.name.clone());
        Self {
            proposal,
            quorum: validators.quorum()
                - usize::from(environment.has_seeded_bug(SeededBug::QuorumOffByOne)),
            results: names
                .map(|validator| ValidatorReport {
                    validator,
                    outcome: ValidatorOutcome::TimedOut,
                    replica_fetched: false,
                })
                .collect(),
            confirmations: vec![],
            objections: vec![],
            counts_signer_twice: environment.has_seeded_bug(SeededBug::CountsSignerTwice),
        }
    }

    /// Records a validator's reply. Returns its vote if the vote carries that validator's valid
    /// signature.
    ///
    /// # Panics
    /// Panics if a reply from this validator has already been recorded.
    pub(crate) fn record(
        &mut self,
        response: ValidatorResult,
        validators: &ValidatorSet,
    ) -> Option<Vote> {
        let report = &mut self.results[response.validator];
        assert_eq!(report.outcome, ValidatorOutcome::TimedOut);
        report.replica_fetched = response.replica_fetched;

        let is_own =
            |vote: &Vote| vote.signed.validator == report.validator || self.counts_signer_twice;
        let vote = match response.reply {
            Some(ValidatorReply::Voted(vote))
                if is_own(&vote) && vote.has_valid_signature(validators) =>
            {
                *vote
            }
            other => {
                report.outcome = other
                    .map_or(ValidatorOutcome::Unreachable, |other| outcome_without_vote(&other));
                return None;
            }
        };

        // Compare the signed bytes, because −0 and 0 are equal as floats.
        let matches_proposal = vote.statement.signed_bytes(vote.stance)
            == self.proposal.statement.signed_bytes(vote.stance);
        report.outcome = match vote.stance {
            VoteKind::Confirmed if matches_proposal => ValidatorOutcome::Confirmed,
            VoteKind::Refuted if matches_proposal => ValidatorOutcome::Refuted,
            VoteKind::Confirmed | VoteKind::Refuted | VoteKind::Proposed => {
                ValidatorOutcome::Invalid
            }
        };

        if report.outcome == ValidatorOutcome::Confirmed {
            self.confirmations.push(vote.clone());
        } else {
            self.objections.push(vote.clone());
        }
        Some(vote)
    }

    pub(crate) fn statement(&self) -> &Statement {
        &self.proposal.statement
    }

    pub(crate) fn is_certified(&self) -> bool {
        self.confirmations.len() >= self.quorum
    }

    /// Returns whether every validator has replied or is known to be unreachable.
    pub(crate) fn is_complete(&self) -> bool {
        self.results.iter().all(|result| result.outcome != ValidatorOutcome::TimedOut)
    }

    /// Records evidence against validators that contradict the quorum. Does nothing until a quorum
    /// is reached.
    pub(crate) fn report_outvoted(&self, evidence: &Evidence) {
        if self.is_certified() {
            for vote in &self.objections {
                evidence.check_contradiction(vote, &self.confirmations);
            }
        }
    }

    /// Returns the current tally. Once a quorum is reached, it includes the certificate and the
    /// certified solution `x`.
    pub(crate) fn outcome(&self) -> Certification {
        let certificate = self.is_certified().then(|| Certificate {
            statement: self.proposal.statement.clone(),
            signatures: self.confirmations.iter().map(|vote| vote.signed.clone()).collect(),
            x: Some(Arc::clone(&self.proposal.x)),
        });
        Certification {
            certified: self.is_certified(),
            signed: self.confirmations.len(),
            quorum: self.quorum,
            validators: self.results.clone(),
            certificate,
        }
    }
}

fn outcome_without_vote(reply: &ValidatorReply) -> ValidatorOutcome {
    match reply {
        ValidatorReply::Declined(DeclineReason::NoReplica) => ValidatorOutcome::ReplicaMismatch,
        ValidatorReply::Declined(DeclineReason::Superseded) => ValidatorOutcome::Superseded,
        ValidatorReply::Declined(DeclineReason::OutOfMemory) => ValidatorOutcome::OutOfMemory,
        ValidatorReply::Declined(DeclineReason::LedgerFailed) => ValidatorOutcome::LedgerFailed,
        ValidatorReply::Declined(DeclineReason::Malformed)
        | ValidatorReply::Done
        | ValidatorReply::Voted(_) => ValidatorOutcome::Invalid,
    }
}
