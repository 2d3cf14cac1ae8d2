//! Coverage tables for a seed sweep: the session phases in which each kind of fault was injected,
//! and how often each invariant was checked.

use std::collections::BTreeMap;

use weir_policy::invariants::Invariant;
use weir_simulation::cluster::machine::FaultStats;
use weir_simulation::scenario::faults::FaultKind;
use weir_simulation::trace::phase::Phase;

use crate::cli::text::{format_count, table};

/// Formats a table of how often the simulator injected each kind of fault, in total and by session
/// phase. An injection is counted under every phase that some session was in at the time.
pub(crate) fn fault_table(faults: &BTreeMap<FaultKind, FaultStats>) -> String {
    if faults.is_empty() {
        return String::new();
    }
    let phases = Phase::ALL.map(Phase::as_str);
    let mut table = table(["fault", "injected"].into_iter().chain(phases));
    for (kind, FaultStats { count, phases }) in faults {
        let per_phase =
            Phase::ALL.map(|phase| format_total(phases.get(&phase).copied().unwrap_or(0)));
        let start = [kind.as_str().to_owned(), format_total(*count)];
        table.add_row(start.into_iter().chain(per_phase));
    }
    table.to_string()
}

/// Formats a table of how many times the simulator checked each invariant.
pub(crate) fn invariant_table(checks: &BTreeMap<Invariant, u64>) -> String {
    let mut table = table(["invariant", "checks"]);
    for (invariant, &count) in checks {
        table.add_row([invariant.code().to_owned(), format_total(count)]);
    }
    table.to_string()
}

fn format_total(count: u64) -> String {
    format_count(count as usize)
}
