//! What was looked at in a world, how often, and what did not hold.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::policy::invariants::Invariant;

/// Something that should hold and does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// Whose, as the trace names it.
    pub source: String,
    pub detail: String,
}

/// What is wrong, before it is said with whom.
pub type CheckFailure = (Invariant, String);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// How often each was looked at.
    pub check_counts: BTreeMap<Invariant, u64>,
    pub violations: Vec<Violation>,
}

/// What all clients of a world have found.
pub type SharedFindings = Rc<RefCell<Findings>>;

impl Findings {
    /// Counts a look at each of `invariants`, and keeps what was found wrong.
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
