//! Validators that this node has caught in a contradiction. It keeps the first case of each, for as long as it runs.
//!
//! A node takes no evidence from others: a liar could blame an honest owner by refuting what is true.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::protocol::certificate::Vote;
use crate::protocol::certification::Contradiction;
use crate::runtime::event::Event;
use crate::runtime::recorder::Recorder;

/// Clones are the same one.
#[derive(Debug, Clone)]
pub struct Evidence {
    recorder: Recorder,
    cases: Arc<Mutex<BTreeMap<String, Vec<Vote>>>>,
}

impl Evidence {
    pub fn new(recorder: Recorder) -> Self {
        Self { recorder, cases: Arc::default() }
    }

    /// Names the signer of `vote` if it contradicts the `others`, which agree with each other. All are genuine.
    pub fn check_contradiction(&self, vote: &Vote, others: &[Vote]) {
        if !others.first().is_some_and(|other| vote.contradicts(other)) {
            return;
        }
        self.cases().entry(vote.signed.validator.clone()).or_insert_with_key(|validator| {
            let (session, validator) = (vote.statement.session_id, validator.clone());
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
