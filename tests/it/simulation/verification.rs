//! Verification of solutions, and the correction of drift and of corrupted memory.

use weir_policy::correction::{Cause, DriftKind};
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::{EndReason, FrameBody};
use weir_protocol::verification::VerificationResult;
use weir_runtime::event::Event;
use weir_runtime::recorder::Record;
use weir_simulation::trace::TraceLog;
use weir_solver::advanced::Correction;

use super::{
    DRIFT, DRIFT_SEED, MEMORY_CORRUPTION, collect_frames, events_of, run, session_end,
    solution_count,
};

fn corrections(trace: &TraceLog, session: &str) -> Vec<(Correction, Cause)> {
    collect_frames(trace, session, |body| match body {
        FrameBody::Correction(correction) => Some((correction.action, correction.cause.kind)),
        _ => None,
    })
}

fn verifications<'s>(trace: &'s TraceLog, session: &str) -> Vec<&'s VerificationResult> {
    collect_frames(trace, session, |body| match body {
        FrameBody::VerificationResult(result) => Some(&**result),
        _ => None,
    })
}

#[test]
fn drifting_residual_is_corrected() {
    let outcome = run(DRIFT, DRIFT_SEED);
    assert_eq!((outcome.clients_done, outcome.clients), (5, 5));
    let expected = [
        ("little", Correction::Damp, Cause::Drift(DriftKind::Trend)),
        ("moderate", Correction::Precondition, Cause::Drift(DriftKind::Trend)),
        ("diverging", Correction::SwitchMethod, Cause::Divergence),
        ("corrupted", Correction::Restart, Cause::Drift(DriftKind::Gap)),
        ("standing", Correction::SwitchMethod, Cause::Stagnation),
    ];
    for (session, correction, cause) in expected {
        assert_eq!(corrections(&outcome.trace, session), [(correction, cause)], "{session}");
        assert_eq!(session_end(&outcome.trace, session).reason, EndReason::Converged, "{session}");
    }
}

/// The control for the previous test: shows that the corrections are what makes those solves
/// converge.
#[test]
fn uncorrected_solves_fail() {
    let uncorrected = DRIFT
        .replace("    update_every", "    auto_correction: false\n    update_every")
        .replace("    time_limit: 20 s", "    time_limit: 200 s");
    let outcome = run(&uncorrected, DRIFT_SEED);
    for (session, reason) in [
        ("little", EndReason::Diverged),
        ("moderate", EndReason::Diverged),
        ("diverging", EndReason::Diverged),
        ("standing", EndReason::Stagnated),
    ] {
        assert_eq!(corrections(&outcome.trace, session), [], "{session}");
        assert_eq!(session_end(&outcome.trace, session).reason, reason, "{session}");
    }
}

#[test]
fn memory_corruption_is_repaired_or_reported() {
    let trace = run(MEMORY_CORRUPTION, 1).trace;

    let expected = [
        (Correction::Restart, Cause::Drift(DriftKind::Untracked)),
        (Correction::Repair, Cause::Drift(DriftKind::Corrupted)),
    ];
    assert_eq!(corrections(&trace, "resting"), expected);
    let repaired = collect_frames(&trace, "resting", |body| match body {
        FrameBody::Correction(correction) => Some(correction.effect.repaired_rows),
        _ => None,
    });
    assert_eq!(repaired, [0, 1]);
    assert!(verifications(&trace, "resting").last().unwrap().verified, "{trace}");

    for session in ["lost", "solving"] {
        assert_eq!(session_end(&trace, session).reason, EndReason::Corrupted, "{session}");
        let errors = collect_frames(&trace, session, |body| match body {
            FrameBody::Error { problem } => Some(problem),
            _ => None,
        });
        assert_eq!(errors[0].kind, ProblemKind::Corrupted);
        assert!(errors[0].detail.contains("row 70"), "{errors:?}");
        // The live session had published a solution before the corruption.
        assert_eq!(solution_count(&trace, session), usize::from(session == "lost"), "{session}");
    }

    assert_eq!(corrections(&trace, "unmended"), []);
    let is_detected = verifications(&trace, "unmended").iter().any(|check| !check.verified);
    assert!(is_detected, "corruption must be reported even without automatic correction: {trace}");
}

const PERIODIC_VERIFICATION: &str = "
name: periodic verification
time_limit: 10 s
node: { workers: 1 }
sessions:
  - name: live
    system: { kind: diagonally_dominant, unknowns: 3000, nonzeros: 15000 }
    verification_interval: 5
    update_tolerance: 0
    costs: { starts_at: 10 ms, every: 50us, updates: 200, costs: 20, entries: 1 }
  - name: slow
    system: { kind: poisson_2d, side: 60 }
    method: jacobi
    tolerance: 1.0e-3
    verification_interval: 50
    client: { opens_at: 2 s }
";

#[test]
fn default_verification_is_cheap() {
    let scenario = PERIODIC_VERIFICATION.replace("    verification_interval: 5\n", "");
    let outcome = run(&scenario, 1);
    let live = verifications(&outcome.trace, "live");
    let quantum_ms = |record: &Record| match record.event {
        Event::QuantumDone { elapsed, .. } => Some(elapsed.as_secs_f64() * 1e3),
        _ => None,
    };
    let work_ms: f64 = events_of(&outcome.trace, "live").filter_map(quantum_ms).sum();
    let verification_ms: f64 = live.iter().map(|check| check.verification_time_ms).sum();
    // Verification is budgeted at 2% of the solve time.
    assert!(
        live.len() >= 2 && verification_ms < 0.025 * work_ms,
        "{} checks took {verification_ms} ms of {work_ms} ms",
        live.len()
    );
}

#[test]
fn periodic_verification_has_no_false_alarms() {
    let outcome = run(PERIODIC_VERIFICATION, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    let live = verifications(&outcome.trace, "live");
    assert!(live.len() >= 20, "{live:#?}");

    let sampled = live.iter().filter(|check| check.rows_probed < check.unknowns);
    assert!(sampled.count() >= 3, "{live:#?}");
    for check in &live {
        assert!(check.verification_score > 0.999 || !check.verified, "{check:?}");
        assert!(!check.escalated, "false alarm on a correct state: {check:?}");
    }

    let slow = verifications(&outcome.trace, "slow");
    let (last, before) = slow.split_last().unwrap();
    assert!(before.len() >= 2, "{slow:#?}");
    assert!(before.iter().all(|check| !check.verified), "{slow:#?}");
    assert!(last.verified && last.rows_probed == last.unknowns, "{last:?}");
}

#[test]
fn zero_interval_disables_verification() {
    let unverified = PERIODIC_VERIFICATION
        .replace("verification_interval: 50", "verification_interval: 0")
        .replace("verification_interval: 5", "verification_interval: 0");
    let outcome = run(&unverified, 1);
    assert_eq!((outcome.clients_done, outcome.clients), (2, 2));
    for session in ["live", "slow"] {
        assert_eq!(verifications(&outcome.trace, session).len(), 0, "{session}");
    }
}
