//! The votes on one statement: which of them count, and what they come to.

use std::sync::Arc;

use crate::protocol::certificate::{Certificate, Stance, Vote};
use crate::protocol::certification::{Certification, Said, WitnessAnswer};
use crate::protocol::validators::Validators;
use crate::runtime::environment::Environment;
use crate::runtime::mistake::Mistake;
use crate::swarm::duty::{Declined, Proposal, Testimony};
use crate::swarm::evidence::Evidence;

pub struct Ballot {
    proposal: Arc<Proposal>,
    quorum: usize,
    witnesses: Vec<WitnessAnswer>,
    confirmations: Vec<Vote>,
    /// Genuine votes that do not confirm the statement.
    objections: Vec<Vote>,
    counts_twice: bool,
}

/// What has come of asking one witness.
#[derive(Debug)]
pub struct Heard {
    /// Its place in the list.
    pub validator: usize,
    /// None if it cannot be reached.
    pub testimony: Option<Testimony>,
    pub fetched: bool,
}

impl Ballot {
    pub fn new(
        proposal: Arc<Proposal>,
        validators: &Validators,
        environment: &Environment,
    ) -> Self {
        let names = validators.all().iter().map(|validator| validator.name.clone());
        Self {
            proposal,
            quorum: validators.quorum() - usize::from(environment.makes(Mistake::AsksOneTooFew)),
            witnesses: names
                .map(|validator| WitnessAnswer {
                    validator,
                    outcome: Said::TimedOut,
                    replica_fetched: false,
                })
                .collect(),
            confirmations: vec![],
            objections: vec![],
            counts_twice: environment.makes(Mistake::CountsSignerTwice),
        }
    }

    /// Counts the one answer of a witness. Gives its vote, if the witness itself has signed that.
    pub fn count(&mut self, heard: Heard, validators: &Validators) -> Option<Vote> {
        let witness = &mut self.witnesses[heard.validator];
        assert_eq!(witness.outcome, Said::TimedOut);
        witness.replica_fetched = heard.fetched;
        let is_own = |vote: &Vote| vote.signed.validator == witness.validator || self.counts_twice;
        let vote = match heard.testimony {
            Some(Testimony::Voted(vote)) if is_own(&vote) && vote.is_genuine(validators) => *vote,
            other => {
                witness.outcome = other.map_or(Said::Unreachable, |other| without_vote(&other));
                return None;
            }
        };
        // By their bytes: as numbers, −0 and 0 are equal.
        let is_on_it =
            vote.statement.message(vote.stance) == self.proposal.statement.message(vote.stance);
        witness.outcome = match vote.stance {
            Stance::Confirmed if is_on_it => Said::Confirmed,
            Stance::Refuted if is_on_it => Said::Refuted,
            Stance::Confirmed | Stance::Refuted | Stance::Proposed => Said::Invalid,
        };
        match witness.outcome == Said::Confirmed {
            true => self.confirmations.push(vote.clone()),
            false => self.objections.push(vote.clone()),
        }
        Some(vote)
    }

    pub fn is_certified(&self) -> bool {
        self.confirmations.len() >= self.quorum
    }

    /// Whether every witness was heard.
    pub fn is_complete(&self) -> bool {
        self.witnesses.iter().all(|witness| witness.outcome != Said::TimedOut)
    }

    /// Names those who contradict the quorum, if there is one.
    pub fn name_outvoted(&self, evidence: &Evidence) {
        if self.is_certified() {
            self.objections.iter().for_each(|vote| evidence.compare(vote, &self.confirmations));
        }
    }

    /// As it stands. A certificate comes with its `x`.
    pub fn outcome(&self) -> Certification {
        let certificate = self.is_certified().then(|| Certificate {
            statement: self.proposal.statement.clone(),
            signatures: self.confirmations.iter().map(|vote| vote.signed.clone()).collect(),
            x: Some(Arc::clone(&self.proposal.x)),
        });
        Certification {
            certified: self.is_certified(),
            signed: self.confirmations.len(),
            quorum: self.quorum,
            validators: self.witnesses.clone(),
            certificate,
        }
    }
}

fn without_vote(testimony: &Testimony) -> Said {
    match testimony {
        Testimony::Declined(Declined::NoCopy) => Said::ReplicaMismatch,
        Testimony::Declined(Declined::Superseded) => Said::Superseded,
        Testimony::Declined(Declined::NoRoom) => Said::OutOfMemory,
        Testimony::Declined(Declined::LedgerFailed) => Said::LedgerFailed,
        Testimony::Declined(Declined::Malformed) | Testimony::Done | Testimony::Voted(_) => {
            Said::Invalid
        }
    }
}
