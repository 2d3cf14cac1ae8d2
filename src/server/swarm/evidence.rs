//! Evidence against validators that this node has seen sign contradictory votes. The first case per
//! validator is retained for the lifetime of the process.
//!
//! A node does not accept evidence from other nodes, because a Byzantine node could frame an honest
//! owner by refuting a true statement.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_protocol::verification::certificate::Vote;
use weir_protocol::verification::certification::Contradiction;
use weir_runtime::event::Event;
use weir_runtime::recorder::Recorder;

/// The signed votes, stored per validator, that prove to this node that a validator contradicted
/// itself or other validators. Clones share the same record.
#[derive(Debug, Clone)]
pub struct Evidence {
    recorder: Recorder,
    cases: Arc<Mutex<BTreeMap<String, Vec<Vote>>>>,
}

impl Evidence {
    pub fn new(recorder: Recorder) -> Self {
        Self { recorder, cases: Arc::default() }
    }

    /// Records evidence against the signer of `vote` if it contradicts `others`. The votes in
    /// `others` must agree with each other, and all signatures must have been verified.
    pub(crate) fn check_contradiction(&self, vote: &Vote, others: &[Vote]) {
        if !others.first().is_some_and(|other| vote.contradicts(other)) {
            return;
        }
        self.cases().entry(vote.signed.validator.clone()).or_insert_with_key(|validator| {
            let session = vote.statement.session_id;
            let validator = validator.clone();
            self.recorder.record(Event::ValidatorContradicted { session, validator });
            [vote].into_iter().chain(others).cloned().collect()
        });
    }

    pub fn contradictions(&self) -> Vec<Contradiction> {
        let cases = self.cases().clone().into_iter();
        cases.map(|(validator, votes)| Contradiction { validator, votes }).collect()
    }

    fn cases(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Vote>>> {
        self.cases.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
