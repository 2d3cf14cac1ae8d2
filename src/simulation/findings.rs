//! The results of invariant checking: how often each invariant was checked, and the violations
//! found.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::policy::invariants::Invariant;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The client or node concerned, as named in the trace.
    pub source: String,
    pub detail: String,
}

/// A violated invariant and a description, not yet attributed to a source.
pub type CheckFailure = (Invariant, String);

/// The check counts and violations of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of times that each invariant was checked.
    pub check_counts: BTreeMap<Invariant, u64>,
    pub violations: Vec<Violation>,
}

/// The findings shared by all clients of a run.
pub type SharedFindings = Rc<RefCell<Findings>>;

impl Findings {
    /// Counts one check of each of `invariants`, and records `failure` as a violation at `source`.
    pub fn record(
        &mut self,
        invariants: &[Invariant],
        source: &str,
        failure: Option<CheckFailure>,
    ) {
        for &invariant in invariants {
            *self.check_counts.entry(invariant).or_default() += 1;
        }
        self.violations.extend(failure.map(|(invariant, detail)| Violation {
            invariant,
            source: source.to_owned(),
            detail,
        }));
    }
}
