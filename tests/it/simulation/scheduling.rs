//! What clients receive while long solves occupy the workers, in virtual time.

use weir_node::{NewSession, Node};
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::FrameBody;
use weir_session::messages::Challenge;
use weir_session::query::Unknowns;
use weir_session::solve::SourcedUpdate;
use weir_simulation::runner::with_nodes;
use weir_simulation::scenario::Scenario;
use weir_solver::advanced::LinearSystem;
use weir_solver::{Change, MethodName, Update, gallery};
use weir_stream::frame_channel::ClientSocket;

use crate::support::live_sessions::live_session;

fn with_node(test: impl AsyncFnOnce(Node) + 'static) {
    let text = "
name: one worker
time_limit: 1000 s
node: { workers: 1, picoseconds_per_nonzero: 1000 }
sessions: [{ name: unused, system: { kind: poisson_2d, side: 2 } }]";
    with_nodes(&Scenario::from_yaml(text).unwrap(), 1, async |nodes| test(nodes[0].clone()).await)
}

async fn open(node: &Node, system: LinearSystem, method: MethodName) -> SessionId {
    node.open(NewSession { subscriber: None, ..live_session(system, method) })
        .await
        .unwrap()
        .session
}

/// Returns the longest time in milliseconds that one of several reads and probes takes.
async fn slowest_request(node: &Node, session: SessionId) -> f64 {
    let now = async || node.status(session).await.unwrap().elapsed_ms;
    let mut slowest = 0.0;
    for request in 0..6 {
        let start = now().await;
        match request % 2 {
            0 => drop(node.verify(session, Challenge::Rows(vec![0])).await.unwrap()),
            _ => drop(node.read(session, None, Unknowns::NONE).await.unwrap()),
        }
        slowest = f64::max(slowest, now().await - start);
    }
    assert!(!node.status(session).await.unwrap().settled);
    slowest
}

#[test]
fn requests_to_an_unsolved_session_overtake_the_queue() {
    with_node(async |node| {
        let mut sessions = vec![];
        for _ in 0..40 {
            sessions
                .push(open(&node, gallery::poisson_2d(60, 1).unwrap(), MethodName::Jacobi).await);
        }
        // One round of the queue takes 20 ms.
        let slowest = slowest_request(&node, sessions[39]).await;
        assert!(slowest < 5.0, "{slowest} ms");
    });
}

#[test]
fn long_iterations_and_their_readers_do_not_wait_for_factorizations() {
    with_node(async |node| {
        let iterating = open(&node, gallery::poisson_2d(700, 1).unwrap(), MethodName::Jacobi).await;
        slowest_request(&node, iterating).await;
        let alone = slowest_request(&node, iterating).await;
        let system = gallery::diagonally_dominant(3_000, 15_000, 1).unwrap();
        let direct = open(&node, system, MethodName::Direct).await;
        while !node.status(direct).await.unwrap().settled {
            let slowest = slowest_request(&node, iterating).await;
            assert!(slowest < 2.0 * alone, "{slowest} ms instead of {alone}");
        }
        assert!(node.status(direct).await.unwrap().elapsed_ms > 4.0 * alone);
    });
}

/// Each update adds columns of `A` to `b`, without rounding, so the exact solution is known.
#[test]
fn followed_entries_are_estimated_within_their_bounds_before_x_is_settled() {
    const N: usize = 100_000;
    const STRIDE: usize = 10;
    let exact = |version: u64, row: usize| {
        if row % STRIDE == 5 && version > 0 { 64f64.powi(version as i32) } else { 0.0 }
    };

    let update = move |version: u64| {
        let mut update = Update::new();
        let step = exact(version, 5) - exact(version - 1, 5);
        for col in (5..N).step_by(STRIDE) {
            for (row, value) in [(col - 1, -1.0), (col, 2.125), (col + 1, -1.0)] {
                update.edit_b(row, Change::Add(value * step), None);
            }
        }
        if version == 4 {
            update.edit_entry(505, 505, Change::Add(1.0), None);
            update.edit_b(505, Change::Add(exact(version, 505)), None);
        }
        vec![SourcedUpdate::new(update, None)]
    };

    with_node(async move |node| {
        let mut a = sprs::TriMatI::<f64, u32>::new((N, N));
        for row in 0..N {
            a.add_triplet(row, row, 2.125);
        }
        for (row, col) in (1..N).flat_map(|row| [(row, row - 1), (row - 1, row)]) {
            a.add_triplet(row, col, -1.0);
        }
        let system = LinearSystem::new(a.to_csr(), vec![0.0; N]).unwrap();
        let session = open(&node, system, MethodName::Jacobi).await;
        node.read(session, Some(SystemVersion(0)), Unknowns::ALL).await.unwrap();

        let subscribe = async |follow| {
            node.subscribe(session, follow, None, &ClientSocket::default()).await.unwrap()
        };
        let mut frames = subscribe(Follow::Entries([504, 505].into())).await;
        let _other = subscribe(Follow::Entries([7, 505].into())).await;

        let mut previous = None;
        let mut latest = 0;
        for version in 1..=4 {
            let node = node.clone();
            let update = update(version);
            actix_rt::spawn(async move { node.apply_updates(session, update).await.unwrap() });
            while latest < version {
                for frame in frames.next().await.unwrap().frames() {
                    let settled = frame.update().and_then(|update| update.live?.settled);
                    assert!(settled.is_none_or(|settled| settled.version.0 < version), "{version}");
                    let previous = previous.replace(frame.sequence);
                    let FrameBody::Estimates(found) = &frame.body else { continue };
                    latest = frame.system_version.0;
                    assert_eq!(
                        (&*found.indices, Some(frame.sequence)),
                        (&[504, 505][..], previous)
                    );
                    for k in 0..2 {
                        let error = (found.values[k] - exact(latest, 504 + k)).abs();
                        let is_tight = found.error_bounds[k] < 1e-2 * exact(latest, 505);
                        assert!(error <= found.error_bounds[k] && is_tight, "{frame:?}");
                    }
                }
            }
        }
    });
}

#[test]
fn estimates_change_no_bit_of_the_solution() {
    with_node(async |node| {
        let solve = async |follow| {
            let system = gallery::diagonally_dominant(80_000, 400_000, 1).unwrap();
            let session = open(&node, system, MethodName::Hybrid).await;
            let read = async |version| {
                node.read(session, Some(SystemVersion(version)), Unknowns::ALL).await
            };
            read(0).await.unwrap();
            let _frames = node.subscribe(session, follow, None, &ClientSocket::default()).await;
            for version in 1..=4 {
                let rows = 0..6usize.pow(version);
                let update = rows
                    .fold(&mut Update::new(), |update, k| update.set_b(37 * k, version.into()))
                    .clone();
                node.apply_updates(session, vec![SourcedUpdate::new(update, None)]).await.unwrap();
                read(version.into()).await.unwrap();
            }
            node.solution(session).await.unwrap().x
        };
        assert!(solve(Follow::Progress).await == solve(Follow::Entries([1, 2].into())).await);
    });
}
