//! What a sweep has really tried: in the middle of what each kind of fault struck, and how often each invariant
//! was looked at.

use std::collections::BTreeMap;

use crate::cli::text::{format_count, table};
use crate::policy::invariants::Invariant;
use crate::simulation::faults::FaultKind;
use crate::simulation::machine::FaultStats;
use crate::simulation::phase::Phase;

/// One row for each kind of fault; a strike counts for everything that some session was at.
pub fn fault_table(faults: &BTreeMap<FaultKind, FaultStats>) -> String {
    if faults.is_empty() {
        return String::new();
    }
    let phases = Phase::ALL.map(Phase::as_str);
    let mut table = table(["fault", "struck"].into_iter().chain(phases));
    for (kind, FaultStats { count, phases }) in faults {
        let per_phase =
            Phase::ALL.map(|phase| format_total(phases.get(&phase).copied().unwrap_or(0)));
        let start = [kind.as_str().to_owned(), format_total(*count)];
        table.add_row(start.into_iter().chain(per_phase));
    }
    table.to_string()
}

/// One row for each invariant that was looked at.
pub fn invariant_table(checks: &BTreeMap<Invariant, u64>) -> String {
    let mut table = table(["invariant", "looked at"]);
    for (invariant, &count) in checks {
        table.add_row([invariant.code().to_owned(), format_total(count)]);
    }
    table.to_string()
}

fn format_total(count: u64) -> String {
    format_count(count as usize)
}
