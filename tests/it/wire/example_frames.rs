//! Examples of every frame type, for the tests of their encodings.

use std::sync::Arc;

use weir_policy::correction::{Cause, DriftKind};
use weir_policy::ids::{FrameSequence, ProbeId, SessionId, SystemVersion};
use weir_policy::reports::membership::AgentState;
use weir_policy::verification::Verdict;
use weir_protocol::alarms::{self, Alarm, AlarmList};
use weir_protocol::problem::ProblemKind;
use weir_protocol::problem::warning::Warning;
use weir_protocol::stream::frame::{
    AgentChanged, ConvergenceCriteria, ConvergenceSignal, ConvergenceState, CorrectionApplied,
    CorrectionCause, CorrectionEffect, CostsAccepted, DurabilityChanged, End, EndReason, Frame,
    FrameBody, Gap, Heartbeat, IterationUpdate, LastVerification, LiveStatus, MethodChanged,
    Performance, Prepared, Restored, SessionOpened, SettledVersion, Solution, StrategyStats,
    StreamError, SystemReplaced, XPartial,
};
use weir_protocol::stream::watch::WatchedOutputs;
use weir_protocol::values::timestamp::Timestamp;
use weir_protocol::verification::VerificationResult;
use weir_protocol::verification::certification::SwarmConsensus;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Claim, Correction, LinearSystem, MatrixArrays, RowProbe, Strategy};
use weir_solver::{
    Accuracy, BoundKind, ErrorBound, Freedom, MethodName, OutputValue, PreconditionerName,
    Undetermined,
};

pub(super) fn frame(sequence: u64, body: FrameBody) -> Frame {
    Frame {
        session_id: SessionId::from_random_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        name: None,
        sequence: FrameSequence(sequence),
        timestamp: Timestamp { unix_microseconds: 1_758_310_011_605_000 },
        system_version: SystemVersion(0),
        body,
    }
}

pub(super) fn opened() -> FrameBody {
    let arrays = MatrixArrays::Dense { values: vec![4.0, 1.0, 0.0, 3.0] };
    let system = LinearSystem::assemble(2, 2, arrays, vec![1.0, 2.0]).unwrap();
    FrameBody::SessionOpened(Box::new(SessionOpened {
        internal_id: SessionId::from_random_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        analysis: Arc::new(Analysis::new(&system)),
        method_requested: MethodName::Hybrid,
        method: MethodName::Bicgstab,
        preconditioner: PreconditionerName::Ilu,
        reasons: vec!["not symmetric".into(), "said \"quick\"".into()],
        tolerance: 1e-8,
        residual_threshold: 2.236e-8,
        b_norm: 2.236,
        max_iterations: 10_000,
        time_budget_ms: None,
        memory_usage_mb: 0.25,
        warnings: vec![Warning { pointer: "/format".into(), detail: "read as rows".into() }],
    }))
}

/// Returns an iteration update with this many entries of `x`.
pub(super) fn update(entries: u32) -> FrameBody {
    FrameBody::IterationUpdate(Box::new(IterationUpdate {
        swarm_consensus: SwarmConsensus::default(),
        iteration: 42,
        x_partial: XPartial {
            indices: (0..entries).map(|index| 613 * index).collect(),
            values: (0..entries).map(|index| 1.0 / f64::from(index + 3)).collect(),
            truncated: true,
            ..XPartial::default()
        },
        residual_norm: 0.001,
        relative_residual: 4.4e-4,
        convergence_rate: Some(0.95),
        skipped: 0,
        performance: Performance {
            iteration_time_ms: 0.8,
            memory_usage_mb: 150.2,
            flops: 1_500_000,
        },
        live: None,
        verification: LastVerification::default(),
    }))
}

fn live_update() -> FrameBody {
    let FrameBody::IterationUpdate(update) = update(1) else { unreachable!() };
    FrameBody::IterationUpdate(Box::new(IterationUpdate {
        live: Some(LiveStatus {
            missed_feed_updates: false,
            doubtful_inputs: 0,
            residual_is_bound: true,
            converged: false,
            settled: Some(SettledVersion { version: SystemVersion(41), residual_norm: 2.5e-9 }),
            strategy: Some(StrategyStats {
                name: Strategy::Relaxation,
                predicted_ms: 0.1,
                elapsed_ms: 0.12,
                touched_entries: 7_683,
            }),
            error_bound: ErrorBound {
                kind: BoundKind::Proven,
                absolute: 3e-9,
                relative: Some(1e-9),
            },
        }),
        verification: LastVerification {
            verified: Some(false),
            score: Some(0.999),
            checked_version: Some(SystemVersion(40)),
            checked_iteration: Some(39),
        },
        ..*update
    }))
}

pub(super) fn verification_result() -> VerificationResult {
    let tolerance = 1e-5;
    let x_max = 1.0;
    let claim =
        Claim { order: 1_000, residual_threshold: 1e-6, tolerance, x_max, is_settled: true };
    let probe = |row| {
        let (residual, is_tracked) = match row {
            3 => (1e-7, true),
            5 => (-2e-6, false),
            _ => (0.0, true),
        };
        let magnitude = 1.0;
        let b = 1.0;
        let norm = 1.0;
        let entries = 5;
        RowProbe { row, residual, magnitude, b, norm, entries, is_tracked, is_intact: true }
    };
    let verdict = Verdict::from_probes(&claim, &[vec![3, 8], vec![5]], probe);
    VerificationResult {
        correction_applied: true,
        verification_time_ms: 0.25,
        ..VerificationResult::new(ProbeId(0x1234), SystemVersion(40), 39, &claim, verdict)
    }
}

pub(super) fn outputs() -> WatchedOutputs {
    WatchedOutputs {
        memory: None,
        doubtful_inputs: 2,
        missed_changes: true,
        outputs: vec![OutputValue {
            name: "L2".to_owned(),
            value: Some(1.0),
            error_bound: 1e-12,
            error_bound_kind: BoundKind::Proven,
            state: weir_solver::LimitState::Violated,
            min: Some(-0.8),
            max: Some(0.8),
            loading: Some(1.25),
            base: None,
        }],
    }
}

fn alarms() -> AlarmList {
    let time = Timestamp { unix_microseconds: 1_758_310_011_605_000 };
    let cause = alarms::Cause::new(SystemVersion(40), time, Some("rtu-4".to_owned()));
    let alarm = Alarm { id: 813, ..Alarm::of_state(outputs().outputs.remove(0), cause) };
    let checked_version = Some(SystemVersion(41));
    AlarmList { alarms: vec![alarm.into()], missed: 0, last_id: 813, checked_version }
}

/// Returns a typical frame of every type.
fn bodies() -> Vec<FrameBody> {
    vec![
        opened(),
        FrameBody::Prepared(Prepared {
            method: MethodName::Bicgstab,
            preconditioner: PreconditionerName::Ilu,
            description: "ILU(0), 3 entries".into(),
            preparation_time_ms: 0.02,
            memory_usage_mb: 0.3,
        }),
        update(3),
        FrameBody::CostsAccepted(CostsAccepted {
            updates: 3,
            costs: 5,
            entries: 2,
            new_entries: 1,
            skipped: 0,
        }),
        live_update(),
        FrameBody::MethodChanged(MethodChanged {
            iteration: 43,
            from: MethodName::Cg,
            to: MethodName::Gmres,
            preconditioner: PreconditionerName::None,
            reason: "pᵀ A p = -1".into(),
            residual_norm: Some(1e-3),
        }),
        FrameBody::Correction(Box::new(CorrectionApplied {
            iteration: 44,
            cause: CorrectionCause { kind: Cause::Drift(DriftKind::Trend), severity: Some(0.13) },
            action: Correction::Damp,
            effect: CorrectionEffect {
                method: MethodName::Jacobi,
                preconditioner: PreconditionerName::None,
                damping: Some(0.8),
                tracked_residual_norm: Some(2e-3),
                residual_norm: Some(1e-3),
                repaired_rows: 0,
            },
        })),
        FrameBody::ConvergenceSignal(ConvergenceSignal {
            missed_feed_updates: false,
            doubtful_inputs: 0,
            criteria: ConvergenceCriteria {
                residual_threshold: 1e-8,
                consecutive_iterations: 10,
                swarm_agreement: None,
            },
            current_state: ConvergenceState {
                residual_norm: 5.2e-9,
                iterations_below_threshold: 12,
                swarm_consensus: None,
            },
            converged: true,
            settled_version: Some(SystemVersion(41)),
            skipped: 0,
        }),
        FrameBody::VerificationResult(Box::new(verification_result())),
        FrameBody::Solution(Solution {
            missed_feed_updates: false,
            doubtful_inputs: 0,
            residual_is_bound: false,
            accuracy: None,
            iteration: 55,
            residual_norm: 5.2e-9,
            relative_residual: 2.3e-9,
            converged: true,
            unknowns: 4,
            indices: None,
            labels: None,
            x: Arc::new(vec![0.08333333333333333, 0.6666666666666666, -0.0, 1e300]),
        }),
        FrameBody::Snapshot(Solution {
            missed_feed_updates: false,
            doubtful_inputs: 0,
            residual_is_bound: false,
            accuracy: None,
            iteration: 7,
            residual_norm: 0.5,
            relative_residual: 0.25,
            converged: false,
            unknowns: 0,
            indices: None,
            labels: None,
            x: Arc::new(vec![]),
        }),
        FrameBody::Heartbeat(Heartbeat { iteration: 55, uptime_ms: 15_000, outdated_ms: None }),
        FrameBody::Error {
            problem: StreamError {
                kind: ProblemKind::Internal,
                detail: "a worker failed".into(),
                hint: Some("retry the request".into()),
            },
        },
        FrameBody::End(End {
            residual_is_bound: false,
            reason: EndReason::Converged,
            detail: "residual norm 5.2e-9 meets the tolerance".into(),
            iterations: 55,
            residual_norm: Some(5.2e-9),
            relative_residual: None,
            elapsed_ms: 12.5,
            flops: 123,
        }),
        FrameBody::Gap(Gap { from_sequence: FrameSequence(3), continues_after: FrameSequence(9) }),
        FrameBody::Restored(Restored { durable_version: SystemVersion(41), epoch: 1 }),
        FrameBody::Durability(DurabilityChanged { durable: true, detail: None }),
        FrameBody::SystemReplaced(SystemReplaced { unknowns: 4, nonzeros: 10 }),
        FrameBody::AgentChanged(AgentChanged {
            node_id: "meter-7".to_owned(),
            state: AgentState::Expired,
        }),
        FrameBody::Estimates(Box::new([(3, 0.25, 1e-6)].into_iter().collect())),
        FrameBody::Outputs(outputs()),
        FrameBody::Alarms(alarms()),
    ]
}

/// Frames with the optional fields that [`bodies`] leaves out or sets, and with norms that
/// overflow.
fn unusual_bodies() -> Vec<FrameBody> {
    let FrameBody::IterationUpdate(update) = update(1) else { unreachable!() };
    let undetermined = Undetermined {
        freedom: Freedom::Constant,
        unknowns: vec![0, 1],
        count: 2,
        row: 1,
        col: 1,
        excess: 0.0,
    };
    let accuracy = Accuracy {
        error_bound: ErrorBound { kind: BoundKind::Estimated, absolute: 0.5, relative: None },
        accuracy_warning: Some("x may have no correct digits".into()),
        rounding_limited: true,
        undetermined: vec![undetermined],
        undetermined_omitted: 3,
    };
    let solution = |accuracy: Accuracy| Solution {
        missed_feed_updates: true,
        doubtful_inputs: 2,
        residual_is_bound: false,
        iteration: 2,
        residual_norm: f64::INFINITY,
        relative_residual: f64::INFINITY,
        converged: false,
        unknowns: 2,
        indices: None,
        accuracy: Some(accuracy.into()),
        labels: None,
        x: Arc::new(vec![1.0, 2.0]),
    };
    vec![
        FrameBody::IterationUpdate(Box::new(IterationUpdate {
            residual_norm: f64::INFINITY,
            relative_residual: f64::INFINITY,
            convergence_rate: None,
            skipped: 2,
            live: Some(LiveStatus {
                missed_feed_updates: true,
                doubtful_inputs: 2,
                residual_is_bound: false,
                converged: false,
                settled: None,
                strategy: None,
                error_bound: ErrorBound::NONE,
            }),
            swarm_consensus: SwarmConsensus {
                participating_nodes: Some(4),
                agreement_level: Some(0.75),
                certified_version: Some(SystemVersion(40)),
            },
            ..*update
        })),
        FrameBody::Correction(Box::new(CorrectionApplied {
            iteration: 44,
            cause: CorrectionCause { kind: Cause::Divergence, severity: None },
            action: Correction::SwitchMethod,
            effect: CorrectionEffect {
                method: MethodName::Gmres,
                preconditioner: PreconditionerName::Ilu,
                damping: None,
                tracked_residual_norm: None,
                residual_norm: Some(f64::INFINITY),
                repaired_rows: 0,
            },
        })),
        FrameBody::ConvergenceSignal(ConvergenceSignal {
            missed_feed_updates: true,
            doubtful_inputs: 2,
            criteria: ConvergenceCriteria {
                residual_threshold: f64::INFINITY,
                consecutive_iterations: 10,
                swarm_agreement: Some(0.75),
            },
            current_state: ConvergenceState {
                residual_norm: f64::INFINITY,
                iterations_below_threshold: 0,
                swarm_consensus: Some(0.5),
            },
            converged: false,
            settled_version: None,
            skipped: 2,
        }),
        FrameBody::Solution(solution(accuracy)),
        FrameBody::Snapshot(solution(Accuracy::from_bound(ErrorBound::NONE))),
        FrameBody::Durability(DurabilityChanged {
            durable: false,
            detail: Some("the disk is full".into()),
        }),
        FrameBody::Heartbeat(Heartbeat { iteration: 55, uptime_ms: 15, outdated_ms: Some(250) }),
        FrameBody::Error {
            problem: StreamError {
                kind: ProblemKind::Singular,
                detail: "row 1 is empty".into(),
                hint: None,
            },
        },
        FrameBody::End(End {
            residual_is_bound: false,
            reason: EndReason::Diverged,
            detail: "the residual overflowed".into(),
            iterations: 55,
            residual_norm: Some(f64::INFINITY),
            relative_residual: Some(f64::INFINITY),
            elapsed_ms: 12.5,
            flops: 123,
        }),
    ]
}

pub(super) fn all_bodies() -> impl Iterator<Item = FrameBody> {
    bodies().into_iter().chain(unusual_bodies())
}
