//! Simulations in which some agents send false reports.

use weir_policy::invariants::Invariant::FalseReportsAreMasked;
use weir_protocol::frame::FrameBody;

use super::{frames_of, run};

const FALSE_REPORTS: &str = include_str!("../../../scenarios/randomized/false_reports.yaml");

#[test]
fn minority_of_false_reports_is_masked_across_takeovers() {
    let (mut checks, mut takeovers) = (0, 0);
    for seed in 1..=10 {
        let outcome = run(FALSE_REPORTS, seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        checks += outcome.findings.check_counts.get(&FalseReportsAreMasked).unwrap_or(&0);
        takeovers += frames_of(&outcome.trace, "grid")
            .filter(|(_, it)| matches!(it.body, FrameBody::Restored(_)))
            .count();
    }
    assert!(checks > 400 && takeovers > 4, "{checks} checks, {takeovers} takeovers");
}

#[test]
fn checker_detects_unmasked_false_reports() {
    for (from, to) in [("honest: 3", "honest: 2"), ("median", "weighted_average")] {
        let violations = run(&FALSE_REPORTS.replace(from, to), 1).findings.violations;
        assert!(violations.iter().any(|it| it.invariant == FalseReportsAreMasked), "{to}");
    }
}
