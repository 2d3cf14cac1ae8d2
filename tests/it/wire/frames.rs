//! Tests of the encoding of every frame type.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_http::router::OPENAPI_DOCUMENT;
use weir_policy::correction::{Cause, DriftKind};
use weir_policy::ids::{FrameSequence, ProbeId, SessionId, SystemVersion};
use weir_policy::reports::membership::AgentState;
use weir_policy::verification::Verdict;
use weir_protocol::problem::ProblemKind;
use weir_protocol::problem::warning::Warning;
use weir_protocol::stream::format::StreamFormat;
use weir_protocol::stream::frame::{
    AgentChanged, ConvergenceCriteria, ConvergenceSignal, ConvergenceState, CorrectionApplied,
    CorrectionCause, CorrectionEffect, CostsAccepted, DurabilityChanged, End, EndReason, Frame,
    FrameBody, Gap, Heartbeat, IterationUpdate, LastVerification, LiveStatus, MethodChanged,
    Performance, Prepared, Restored, SessionOpened, SettledVersion, Solution, StrategyStats,
    StreamError, SystemReplaced, XPartial,
};
use weir_protocol::stream::frame_encoder::{FrameEncoder, shared_text};
use weir_protocol::stream::ndjson;
use weir_protocol::stream::published_frames::PublishedFrames;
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
use weir_swarm::message::{CallId, Message, Response};

use crate::support::http::contract::check_frame;

pub(crate) fn frame(sequence: u64, body: FrameBody) -> Frame {
    Frame {
        session_id: SessionId::from_random_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        name: None,
        sequence: FrameSequence(sequence),
        timestamp: Timestamp { unix_microseconds: 1_758_310_011_605_000 },
        system_version: SystemVersion(0),
        body,
    }
}

fn opened() -> FrameBody {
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

pub(crate) fn update(entries: u32) -> FrameBody {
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

pub(crate) fn verification_result() -> VerificationResult {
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
        FrameBody::Outputs(WatchedOutputs {
            memory: None,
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
        }),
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

fn all_bodies() -> impl Iterator<Item = FrameBody> {
    bodies().into_iter().chain(unusual_bodies())
}

fn line(frame: &Frame) -> Vec<u8> {
    let mut line = vec![];
    ndjson::write_line(&mut line, frame);
    line
}

#[test]
fn every_frame_is_one_line_of_json() {
    let mut lines = String::new();
    let mut types = BTreeSet::new();
    for (position, body) in all_bodies().enumerate() {
        let line = line(&frame(position as u64 + 1, body));
        let text = std::str::from_utf8(&line).unwrap();
        assert_eq!(text.find('\n'), Some(text.len() - 1));
        let value: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(value["sequence"], position as u64 + 1);
        check_frame(&value);
        types.insert(value["type"].to_string());
        lines.push_str(&without_analysis(text, &value));
    }
    let documented =
        OPENAPI_DOCUMENT["components"]["schemas"]["Frame"]["oneOf"].as_array().unwrap();
    assert_eq!(types.len(), documented.len(), "every frame type has an example");
    insta::assert_snapshot!(lines);
}

/// Redacts the analysis in `line`, because it has its own tests. First asserts that it is the
/// complete analysis of the example system and the last field.
fn without_analysis(line: &str, value: &serde_json::Value) -> String {
    let Some((before, analysis)) = line.split_once("\"analysis\":") else {
        return line.to_owned();
    };
    let FrameBody::SessionOpened(opened) = opened() else {
        unreachable!("`opened` returns a `SessionOpened` frame")
    };
    let expected = serde_json::to_string(opened.analysis.as_ref()).unwrap();
    assert_eq!(analysis, format!("{expected}}}\n"));
    assert_eq!(
        (&value["analysis"]["order"], &value["analysis"]["nonzeros"]),
        (&2.into(), &3.into())
    );
    format!("{before}\"analysis\":[redacted]}}\n")
}

#[test]
fn hand_written_updates_equal_the_derived_form() {
    let mut compared = 0;
    for body in all_bodies() {
        let FrameBody::IterationUpdate(update) = body.clone() else { continue };

        let derived = serde_json::to_string(&update).unwrap();
        let line = String::from_utf8(line(&frame(1, body))).unwrap();
        let (_envelope, fields) = line.trim_end().split_once(r#""system_version":0,"#).unwrap();
        // This field is only sent to clients if it is empty.
        let no_vote = r#""swarm_consensus":{"participating_nodes":null,"agreement_level":null},"#;
        assert_eq!(fields.replace(no_vote, ""), &derived[1..]);
        compared += 1;
    }
    assert_eq!(compared, 3);
}

#[test]
fn frames_written_in_chunks_equal_the_whole_line() {
    for body in all_bodies() {
        let chunks = encode_chunks(body.clone(), StreamFormat::Ndjson, 1);
        assert_eq!(chunks.concat(), line(&frame(7, body)));
    }
}

#[test]
fn floats_round_trip_exactly() {
    let line = line(&frame(1, update(64)));
    let value: serde_json::Value = serde_json::from_slice(&line).unwrap();
    let values: Vec<f64> = serde_json::from_value(value["x_partial"]["values"].clone()).unwrap();
    let expected: Vec<f64> = (0..64).map(|index| 1.0 / f64::from(index + 3)).collect();
    assert_eq!(values, expected);
}

/// Encodes a frame in chunks of about `chunk_bytes` bytes.
fn encode_chunks(body: FrameBody, format: StreamFormat, chunk_bytes: usize) -> Vec<Vec<u8>> {
    let mut encoder = FrameEncoder::new(Arc::new(frame(7, body)), format);
    let mut chunks = Vec::new();
    loop {
        let mut out = Vec::new();
        let done = encoder.append(&mut out, chunk_bytes);
        chunks.push(out);
        if done {
            return chunks;
        }
    }
}

/// Encodes a frame in chunks, checks their sizes, and returns their concatenation.
fn encode(body: FrameBody, format: StreamFormat, chunk_bytes: usize) -> Vec<u8> {
    let chunks = encode_chunks(body, format, chunk_bytes);
    for out in &chunks {
        assert!(
            out.len() < chunk_bytes + 64 || out.len() < 2_000,
            "a chunk is much larger than requested"
        );
    }
    chunks.concat()
}

fn solution(entries: u32) -> FrameBody {
    FrameBody::Solution(Solution {
        missed_feed_updates: false,
        residual_is_bound: false,
        accuracy: None,
        iteration: 1,
        residual_norm: 0.0,
        relative_residual: 0.0,
        converged: true,
        unknowns: entries,
        indices: None,
        labels: None,
        x: Arc::new((0..entries).map(|entry| 1.0 / f64::from(entry + 1)).collect()),
    })
}

#[test]
fn published_batch_is_the_concatenation_of_its_frames() {
    let bodies = || [update(3), update(700), bodies().pop().unwrap(), update(0)];
    let batch = PublishedFrames::new(bodies().map(|body| Arc::new(frame(7, body))).to_vec());
    for format in [StreamFormat::Ndjson, StreamFormat::Sse, StreamFormat::Messages] {
        let expected = bodies().map(|body| encode(body, format, 1 << 20)).concat();
        assert_eq!(shared_text(&batch, format).unwrap(), &expected, "{format:?}");
    }
}

#[test]
fn chunked_outputs_equal_the_whole_line() {
    let Some(FrameBody::Outputs(mut watched)) = bodies().pop() else { panic!("expected outputs") };
    watched.outputs = vec![watched.outputs[0].clone(); 100];
    let whole = Arc::new(frame(7, FrameBody::Outputs(watched)));
    assert_eq!(encode(whole.body.clone(), StreamFormat::Ndjson, 100), line(&whole));
    assert_eq!(shared_text(&PublishedFrames::new(vec![whole]), StreamFormat::Ndjson), None);
}

#[test]
fn chunked_solution_equals_the_whole_line() {
    for entries in [0, 1, 2, 5_000] {
        let whole = line(&frame(7, solution(entries)));
        for chunk_bytes in [1, 100, 16_384, 10_000_000] {
            assert_eq!(encode(solution(entries), StreamFormat::Ndjson, chunk_bytes), whole);
        }
    }
}

#[test]
fn chunked_update_equals_the_whole_line() {
    for entries in [0, 1, 2_048, 2_049, 5_000] {
        let whole = line(&frame(7, update(entries)));
        for chunk_bytes in [1, 100, 16_384, 10_000_000] {
            let chunks = encode_chunks(update(entries), StreamFormat::Ndjson, chunk_bytes);
            assert!(chunks.concat() == whole, "{entries} entries in chunks of {chunk_bytes} bytes");
            let is_split = entries > 2_048 && chunk_bytes < whole.len();
            assert_eq!(
                chunks.len() > 1,
                is_split,
                "{entries} entries in chunks of {chunk_bytes} bytes"
            );
        }
    }
}

#[test]
fn chunked_sse_event_has_one_header_and_terminator() {
    let line = line(&frame(7, update(5_000)));
    let event = String::from_utf8(encode(update(5_000), StreamFormat::Sse, 16_384)).unwrap();
    let (header, data) = event.split_once("data: ").unwrap();
    assert_eq!(header.lines().count(), 2, "{header}");
    assert_eq!(data.as_bytes(), [&line[..], b"\n"].concat());
}

#[test]
fn million_entry_update_respects_chunk_size() {
    let chunks = encode_chunks(update(1_000_000), StreamFormat::Ndjson, 16_384);
    let longest = chunks.iter().map(Vec::len).max().unwrap();
    assert!(longest < 16_384 + 512, "the largest chunk has {longest} bytes");
    let value: serde_json::Value = serde_json::from_slice(&chunks.concat()).unwrap();
    assert_eq!(value["x_partial"]["indices"].as_array().unwrap().len(), 1_000_000);
    assert_eq!(value["x_partial"]["values"][999_999], 1.0 / 1_000_002.0);
    assert_eq!(value["performance"]["flops"], 1_500_000);
}

#[test]
fn sse_event_has_name_id_and_data() {
    for body in [update(2), solution(3)] {
        let name = body.type_name();
        let line = line(&frame(7, body.clone()));
        let event = String::from_utf8(encode(body, StreamFormat::Sse, 100)).unwrap();
        let expected = format!(
            "event: {name}\nid: 01234567-89ab-8def-8123-456789abcdef:7\ndata: {}\n",
            std::str::from_utf8(&line).unwrap()
        );
        assert_eq!(event, expected);
    }
}

#[test]
fn every_frame_round_trips_between_nodes() {
    for body in all_bodies() {
        let sent = Message::Reply(CallId(1), Ok(Response::Frames(vec![Arc::new(frame(7, body))])));
        assert_eq!(Message::from_bytes(&sent.to_bytes(usize::MAX).unwrap()), Ok(sent));
    }
}

#[test]
fn chunked_labels_equal_the_whole_line() {
    let labels = Vec::from_iter((0..900).map(|index| format!("\"{index}")));
    for mut body in [solution(900), update(900)] {
        match &mut body {
            FrameBody::Solution(solution) => solution.labels = Some(Arc::new(labels.clone())),
            FrameBody::IterationUpdate(update) => {
                update.x_partial.unknowns = Some(900);
                update.x_partial.labels = (0..).zip(labels.clone()).collect();
            }
            _ => unreachable!(),
        }
        let mut whole = vec![];
        weir_protocol::stream::ndjson::write_line(&mut whole, &frame(7, body.clone()));
        assert!(
            serde_json::from_slice::<serde_json::Value>(&whole)
                .unwrap()
                .to_string()
                .contains(r#""\"899""#)
        );
        for chunk_bytes in [1, 1_000] {
            assert_eq!(encode(body.clone(), StreamFormat::Ndjson, chunk_bytes), whole);
        }
    }
}
