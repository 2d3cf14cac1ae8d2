//! The results of invariant checking: how often each invariant was checked, and the violations
//! found.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::policy::invariants::Invariant;

/// A failed correctness check in a simulation: the invariant that was violated, the client or node
/// concerned, and a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// The simulated client or node at which an invariant was violated, as named in the trace, such
    /// as `client/grid` or `node-0`.
    pub source: String,
    pub detail: String,
}

/// A violated invariant and a description, not yet attributed to a source.
pub type CheckFailure = (Invariant, String);

/// The results of a simulation's correctness checks: how often each invariant was checked, and the
/// violations found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Number of times that each invariant was checked.
    pub check_counts: BTreeMap<Invariant, u64>,
    pub violations: Vec<Violation>,
}

/// A shared handle through which all simulated clients count their invariant checks and record
/// violations.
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
