//! The invariants that the HTML report of a simulation lists.

use std::collections::BTreeSet;
use std::fs;

use weir_policy::invariants::Invariant;

use super::{CRASH, run};
use crate::support::simulation::SCENARIOS;

#[test]
fn every_invariant_is_checked_in_a_shipped_scenario() {
    let mut checked = BTreeSet::new();
    let names = [
        "randomized/byzantine",
        "cluster/skewed_clocks",
        "randomized/subscribers",
        "randomized/false_reports",
        "cluster/rolling_restart",
        "cluster/rolling_upgrade",
        "randomized/networks",
        "randomized/inputs",
        "randomized/swarm_day",
        "randomized/reused_names",
        "randomized/storm_day",
        "store/erasure",
    ];
    for name in names {
        let text = fs::read_to_string(format!("{SCENARIOS}/{name}.yaml")).unwrap();
        checked.extend(run(&text, 1).findings.check_counts.into_keys());
    }
    checked
        .extend(run(CRASH, 1).check_determinism(&run(CRASH, 1)).findings.check_counts.into_keys());
    assert_eq!(checked, Invariant::ALL.into());
}
