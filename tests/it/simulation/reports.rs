//! Worlds in which some agents send false reports.

use weir::policy::invariants::Invariant::FalseReportsAreMasked;
use weir::protocol::frame::FrameBody;

use super::run;

const FALSE_REPORTS: &str = include_str!("../../../scenarios/false_reports.yaml");

#[test]
fn a_minority_of_false_reports_is_masked_also_across_takeovers() {
    let (mut looks, mut takeovers) = (0, 0);
    for seed in 1..=10 {
        let outcome = run(FALSE_REPORTS, seed);
        assert_eq!(outcome.findings.violations, [], "seed {seed}");
        looks += outcome.findings.looks.get(&FalseReportsAreMasked).unwrap_or(&0);
        takeovers += outcome
            .trace
            .frames_of("grid")
            .filter(|(_, it)| matches!(it.body, FrameBody::Restored(_)))
            .count();
    }
    assert!(looks > 400 && takeovers > 4, "{looks} looks, {takeovers} takeovers");
}

#[test]
fn the_judge_notices_too_many_liars_and_an_average() {
    for (sound, wrong) in [("honest: 3", "honest: 2"), ("median", "weighted_average")] {
        let violations = run(&FALSE_REPORTS.replace(sound, wrong), 1).findings.violations;
        assert!(violations.iter().any(|it| it.invariant == FalseReportsAreMasked), "{wrong}");
    }
}
