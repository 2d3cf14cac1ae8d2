//! Tests of a node on real threads, which must give the same guarantees as in simulation.

use std::num::NonZeroU64;
use std::time::Duration;

use futures_util::future::join_all;
use weir_node::{NewSession, Node, OpenedSession};
use weir_policy::ids::{NodeId, SessionId};
use weir_policy::publish_interval::UpdateEvery;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_session::error::NodeError;
use weir_solver::advanced::{LinearSystem, MatrixArrays, Mode, PartialXLimit, SolverExt};
use weir_solver::{MethodName, Options, Solver, gallery};
use weir_stream::frame_channel::ClientSocket;

use crate::support::system::{TestSystem, eventually_async};

fn solver(side: usize, options: Options) -> Box<Solver> {
    let system = gallery::poisson_2d(side, 3).unwrap();
    Box::new(Solver::open(system, None, None, options, Mode::Once).unwrap())
}

fn subscribed_session(side: usize, method: MethodName, stream: StreamOptions) -> NewSession {
    let options = Options { method, ..Options::default() };
    NewSession {
        solver: solver(side, options),
        stream,
        warnings: vec![],
        subscriber: Some(ClientSocket::default()),
    }
}

async fn read_to_end(opened: OpenedSession) -> Vec<Frame> {
    let mut frames = opened.frames.unwrap();
    let mut received = Vec::new();
    while let Some(batch) = frames.next().await {
        received.extend(batch.frames().map(|frame| Frame::clone(frame)));
    }
    received
}

fn end_reason(frames: &[Frame]) -> EndReason {
    match &frames.last().unwrap().body {
        FrameBody::End(end) => end.reason,
        other => panic!("expected an end frame, found {other:?}"),
    }
}

/// Asserts that the frames are numbered consecutively from 1, except for gaps that conflated
/// updates report in `skipped`.
fn assert_gapless(frames: &[Frame]) {
    let mut expected = 1;
    for frame in frames {
        if let FrameBody::IterationUpdate(update) = &frame.body {
            expected += update.skipped;
        }
        assert_eq!(frame.sequence.0, expected, "{:?}", frame.body.type_name());
        expected += 1;
    }
}

async fn await_end(node: &Node, session: SessionId) -> EndReason {
    eventually_async("the session ends", async || node.status(session).await.unwrap().end_reason)
        .await
}

#[actix_rt::test(system = "TestSystem")]
async fn thousand_concurrent_sessions_all_converge() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let clients = (0..1_000).map(|_| {
        let node = node.clone();
        async move {
            let request = subscribed_session(12, MethodName::Cg, StreamOptions::default());
            read_to_end(node.open(request).await.unwrap()).await
        }
    });
    for frames in join_all(clients).await {
        assert_eq!(end_reason(&frames), EndReason::Converged);
        assert_gapless(&frames);
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn lossless_subscriber_rebuilds_x_from_updates() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let stream = StreamOptions {
        max_x_partial_entries: PartialXLimit::All,
        update_every: UpdateEvery::Every(NonZeroU64::MIN),
        ..StreamOptions::default()
    };
    let opened = node.open(subscribed_session(20, MethodName::Jacobi, stream)).await.unwrap();
    let frames = read_to_end(opened).await;
    assert_gapless(&frames);

    let mut client_x = vec![0.0; 400];
    let mut solution = None;
    for frame in frames {
        match frame.body {
            FrameBody::IterationUpdate(update) => {
                for (&index, &value) in
                    update.x_partial.indices.iter().zip(&update.x_partial.values)
                {
                    client_x[index as usize] = value;
                }
            }
            FrameBody::Solution(result) => solution = Some(result.x),
            _ => {}
        }
    }
    assert_eq!(client_x, *solution.unwrap());
}

#[actix_rt::test(system = "TestSystem")]
async fn session_ends_on_subscriber_disconnect_and_stays_readable() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let opened =
        node.open(subscribed_session(300, MethodName::Jacobi, StreamOptions::default())).await;
    let OpenedSession { session, frames } = opened.unwrap();
    assert_eq!(node.status(session).await.unwrap().end_reason, None);
    drop(frames);
    let ended = await_end(&node, session).await;
    assert_eq!(ended.as_str(), "subscriber_disconnected");
    assert_eq!(node.solution(session).await.unwrap().x.len(), 90_000);
}

#[actix_rt::test(system = "TestSystem")]
async fn full_node_rejects_sessions_until_one_is_deleted() {
    let config = NodeConfig { max_running_sessions: 1, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    let endless = || subscribed_session(300, MethodName::Jacobi, StreamOptions::default());
    let first = node.open(endless()).await.unwrap();
    assert!(matches!(node.open(endless()).await, Err(NodeError::Overloaded(_))));
    let session = first.session;
    node.delete(session).await.unwrap();
    assert_eq!(end_reason(&read_to_end(first).await), EndReason::Deleted);
    assert_eq!(node.delete(session).await, Err(NodeError::UnknownSession(session)));
    assert!(node.open(endless()).await.is_ok());
}

#[actix_rt::test(system = "TestSystem")]
async fn draining_node_ends_streams_and_rejects_sessions() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let endless = || subscribed_session(300, MethodName::Jacobi, StreamOptions::default());
    let streams = [node.open(endless()).await.unwrap(), node.open(endless()).await.unwrap()];
    let read_all = join_all(streams.into_iter().map(read_to_end));
    let (results, _) = futures_util::future::join(read_all, node.drain()).await;
    for frames in results {
        assert_eq!(end_reason(&frames), EndReason::Draining);
    }
    assert!(node.health().await.unwrap().draining);
    assert!(matches!(node.open(endless()).await, Err(NodeError::Draining)));
}

#[actix_rt::test(system = "TestSystem")]
async fn late_subscriber_receives_catch_up_frames() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let request = NewSession {
        subscriber: None,
        ..subscribed_session(16, MethodName::Cg, StreamOptions::default())
    };
    let session = node.open(request).await.unwrap().session;
    await_end(&node, session).await;

    let frames =
        node.subscribe(session, Follow::Progress, None, &ClientSocket::default()).await.unwrap();
    let frames = read_to_end(OpenedSession { session, frames: Some(frames) }).await;
    let kinds: Vec<&str> = frames.iter().map(|frame| frame.body.type_name()).collect();
    assert_eq!(
        kinds,
        [
            "session_opened",
            "prepared",
            "iteration_update",
            "verification_result",
            "convergence_signal",
            "end"
        ]
    );

    let unknown = SessionId::from_random_bits(1);
    let error =
        node.subscribe(unknown, Follow::All, None, &ClientSocket::default()).await.unwrap_err();
    assert_eq!(error, NodeError::UnknownSession(unknown));
}

#[actix_rt::test(system = "TestSystem")]
async fn ended_sessions_are_purged_under_memory_pressure() {
    let config = NodeConfig { max_memory_bytes: 2_000_000, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    for _ in 0..60 {
        let opened = node
            .open(subscribed_session(64, MethodName::Cg, StreamOptions::default()))
            .await
            .unwrap();
        assert_eq!(end_reason(&read_to_end(opened).await), EndReason::Converged);
    }
    let status = node.health().await.unwrap();
    assert_eq!(status.opened_sessions_total, 60);
    assert!(status.ended_sessions < 60, "{status:?}");
    let huge = subscribed_session(200, MethodName::Cg, StreamOptions::default());
    assert!(matches!(node.open(huge).await, Err(NodeError::Overloaded(_))));
}

/// Solves a system and checks its stream, whatever the end reason: each reported residual is that
/// of its `x`, and a lossless subscriber reconstructs the final `x` from the updates.
async fn assert_stream_consistent(
    node: &Node,
    dense: &[Vec<f64>],
    b: &[f64],
    options: Options,
    guess: Option<Vec<f64>>,
) {
    let n = b.len();
    let values = dense.concat();
    let system = LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, b.to_vec()).unwrap();
    let solver = Solver::open(system, None, guess.clone(), options.clone(), Mode::Once).unwrap();
    let stream =
        StreamOptions { max_x_partial_entries: PartialXLimit::All, ..StreamOptions::default() };
    let request = NewSession {
        solver: Box::new(solver),
        stream,
        warnings: vec![],
        subscriber: Some(ClientSocket::default()),
    };
    let frames = read_to_end(node.open(request).await.unwrap()).await;

    let mut client_x = guess.unwrap_or_else(|| vec![0.0; n]);
    let mut last_norm = f64::NAN;
    for frame in &frames {
        match &frame.body {
            FrameBody::IterationUpdate(update) => {
                for (&index, &value) in
                    update.x_partial.indices.iter().zip(&update.x_partial.values)
                {
                    client_x[index as usize] = value;
                }
                last_norm = update.residual_norm;
                assert_residual(dense, b, &client_x, update.residual_norm, &options);
            }
            FrameBody::Solution(solution) => {
                assert_eq!(client_x, *solution.x, "{options:?}");
                assert_eq!(solution.residual_norm, last_norm, "{options:?}");
                assert_residual(dense, b, &solution.x, solution.residual_norm, &options);
            }
            FrameBody::End(end) => assert_eq!(end.residual_norm, Some(last_norm), "{options:?}"),
            _ => {}
        }
    }
}

fn assert_residual(dense: &[Vec<f64>], b: &[f64], x: &[f64], reported: f64, options: &Options) {
    let product = |row: &Vec<f64>| row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
    let residual: f64 = dense.iter().zip(b).map(|(row, b)| (b - product(row)).powi(2)).sum();
    let scale: f64 = dense.iter().flatten().chain(b).chain(x).map(|a| a.abs()).sum();
    let difference = (residual.sqrt() - reported).abs();
    assert!(
        difference <= 1e-13 * scale * scale,
        "{options:?}: reported residual {reported}, true residual {}",
        residual.sqrt()
    );
}

#[actix_rt::test(system = "TestSystem")]
async fn reported_residual_matches_x_for_every_end_reason() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let diverging = vec![vec![1.0, 2.0], vec![3.0, 1.0]];
    let diagonal = vec![vec![2.0, 0.0], vec![0.0, 2.0]];
    let nonsymmetric = vec![vec![3.0, -1.0, 0.5], vec![1.0, 4.0, -1.0], vec![0.25, 1.0, 5.0]];

    for method in MethodName::ALL {
        let options = |tolerance, max_iterations| Options {
            method,
            tolerance,
            max_iterations,
            ..Options::default()
        };
        if method != MethodName::Cg {
            assert_stream_consistent(&node, &diverging, &[1.0, 1.0], options(1e-8, 5), None).await;
            let b = [1.0, 2.0, 3.0];
            assert_stream_consistent(&node, &nonsymmetric, &b, options(1e-15, 40), None).await;
            assert_stream_consistent(&node, &nonsymmetric, &b, options(1e-8, 1), None).await;
        }

        let guess = Some(vec![1.0, 1.0]);
        assert_stream_consistent(&node, &diagonal, &[0.0, 0.0], options(1e-8, 100), guess.clone())
            .await;
        assert_stream_consistent(&node, &diagonal, &[2.0, 2.0], options(1e-8, 100), guess).await;
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn gmres_restart_shrinks_to_fit_node_memory_limit() {
    let config = NodeConfig { max_memory_bytes: 3_000_000, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    let options = Options {
        method: MethodName::Gmres,
        restart: 1_000,
        max_memory_bytes: u64::MAX,
        ..Options::default()
    };
    let stream = StreamOptions::default();
    let request = NewSession {
        solver: solver(90, options),
        stream,
        warnings: vec![],
        subscriber: Some(ClientSocket::default()),
    };
    let frames = read_to_end(node.open(request).await.unwrap()).await;
    assert_eq!(end_reason(&frames), EndReason::Converged);
    let shortened = frames.iter().any(|frame| match &frame.body {
        FrameBody::Prepared(prepared) => prepared.description.contains("restart shortened"),
        _ => false,
    });
    assert!(shortened, "a basis of 1,000 vectors would take 65 MB");
}

#[actix_rt::test(system = "TestSystem")]
async fn deleted_session_releases_memory_when_its_quantum_completes() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let opened =
        node.open(subscribed_session(300, MethodName::Jacobi, StreamOptions::default())).await;
    let OpenedSession { session, frames } = opened.unwrap();
    node.delete(session).await.unwrap();
    drop(frames);
    assert_eq!(node.status(session).await, Err(NodeError::UnknownSession(session)));
    let status = eventually_async("the memory is released", async || {
        let status = node.health().await.unwrap();
        (status.running_sessions == 0 && status.memory_usage_mb == 0.0).then_some(status)
    })
    .await;
    assert_eq!(status.ended_sessions, 0);
}

#[actix_rt::test(system = "TestSystem")]
async fn memory_of_a_deleted_session_is_available_to_the_next_request() {
    let requests =
        [300; 5].map(|side| subscribed_session(side, MethodName::Jacobi, StreamOptions::default()));
    // Two sessions do not fit at once.
    let max_memory_bytes = 2 * requests[0].solver.memory_bytes() - 1;
    let config = NodeConfig { max_memory_bytes, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    for request in requests {
        let opened = node.open(request).await.unwrap();
        node.delete(opened.session).await.unwrap();
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn elapsed_time_stops_when_session_ends() {
    let node = Node::launch(&NodeConfig::for_cores(2), NodeId::default());
    let opened =
        node.open(subscribed_session(12, MethodName::Cg, StreamOptions::default())).await.unwrap();
    let session = opened.session;
    read_to_end(opened).await;
    let first = node.status(session).await.unwrap().elapsed_ms;
    let second = node.status(session).await.unwrap().elapsed_ms;
    assert_eq!(first, second);
}

#[actix_rt::test(system = "TestSystem")]
async fn deleting_session_cancels_its_factorization() {
    let config = NodeConfig { heavy_workers: 1, ..NodeConfig::for_cores(1) };
    let clock = Clock::system();
    let node = Node::launch(&config, NodeId::default());
    // The factorization needs more than 10¹² operations, which takes at least 15 s.
    let system = gallery::diagonally_dominant(16_000, 80_000, 1).unwrap();
    let options = Options { method: MethodName::Direct, ..Options::default() };
    let solver = Box::new(Solver::open(system, None, None, options, Mode::Once).unwrap());
    let stream = StreamOptions::default();
    let request =
        NewSession { solver, stream, warnings: vec![], subscriber: Some(ClientSocket::default()) };

    let OpenedSession { session, frames } = node.open(request).await.unwrap();
    let mut frames = frames.unwrap();
    let is_prepared = |frame: &FrameBody| matches!(frame, FrameBody::Prepared(_));
    while !frames.next().await.unwrap().frames().any(|frame| is_prepared(&frame.body)) {}

    node.delete(session).await.unwrap();
    let deleted_at = clock.now();

    let next = node
        .open(subscribed_session(250, MethodName::Direct, StreamOptions::default()))
        .await
        .unwrap();
    assert_eq!(end_reason(&read_to_end(next).await), EndReason::Converged);
    let waited = clock.now().since(deleted_at);
    assert!(waited < Duration::from_secs(8), "the next session waited {waited:?} for the worker");

    let status = node.health().await.unwrap();
    assert_eq!(status.running_sessions, 0);
    assert_eq!(status.ended_sessions, 1, "the deleted session must not be counted: {status:?}");
}
