//! What clients receive while long solves occupy the workers, in virtual time.

use futures_util::future::{join_all, select_all};
use weir_node::{NewSession, Node};
use weir_policy::admission::Overload;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::status::SessionState;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::FrameBody;
use weir_session::error::NodeError;
use weir_session::messages::Challenge;
use weir_session::query::Unknowns;
use weir_session::solve::SourcedUpdate;
use weir_simulation::runner::with_nodes;
use weir_simulation::scenario::Scenario;
use weir_solver::advanced::LinearSystem;
use weir_solver::{MethodName, Update, gallery};
use weir_stream::frame_channel::ClientSocket;

use crate::support::live_sessions::live_session;

/// Runs `test` against a simulated node with one worker.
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

/// Returns the longest time in milliseconds that one of several reads and probes takes. Asserts that
/// the session is still unsolved after them.
async fn slowest_request(node: &Node, session: SessionId) -> f64 {
    let now = async || node.status(session).await.unwrap().elapsed_ms;
    let mut slowest = 0.0;
    for request in 0..6 {
        let start = now().await;
        if request % 2 == 0 {
            drop(node.verify(session, Challenge::Rows(vec![0])).await.unwrap());
        } else {
            drop(node.read(session, None, Unknowns::NONE).await.unwrap());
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

/// A tridiagonal system whose updates cause no rounding, so that every version has a known solution.
mod tridiagonal {
    use weir_solver::advanced::LinearSystem;
    use weir_solver::{Change, Update};

    const ORDER: usize = 100_000;
    const DIAGONAL: f64 = 2.125;
    /// The solution is zero except in the rows `FIRST_ROW + k * STRIDE`.
    const FIRST_ROW: usize = 5;
    const STRIDE: usize = 10;
    /// One of those rows.
    pub(super) const NONZERO_ROW: usize = 505;
    pub(super) const LAST_VERSION: u64 = 4;

    /// Returns version 0, in which `b` is zero.
    pub(super) fn system() -> LinearSystem {
        let mut a = sprs::TriMatI::<f64, u32>::new((ORDER, ORDER));
        for row in 0..ORDER {
            a.add_triplet(row, row, DIAGONAL);
        }
        for row in 1..ORDER {
            a.add_triplet(row, row - 1, -1.0);
            a.add_triplet(row - 1, row, -1.0);
        }
        LinearSystem::new(a.to_csr(), vec![0.0; ORDER]).unwrap()
    }

    /// Returns `x[row]` in `version`.
    pub(super) fn exact(version: u64, row: usize) -> f64 {
        if row % STRIDE == FIRST_ROW && version > 0 { 64f64.powi(version as i32) } else { 0.0 }
    }

    /// Returns the update that leads to `version`. It adds multiples of columns of `A` to `b`. The last
    /// one also changes `A`, and compensates for that in `b`.
    pub(super) fn update_to(version: u64) -> Update {
        let mut update = Update::new();
        let step = exact(version, FIRST_ROW) - exact(version - 1, FIRST_ROW);
        for col in (FIRST_ROW..ORDER).step_by(STRIDE) {
            for (row, value) in [(col - 1, -1.0), (col, DIAGONAL), (col + 1, -1.0)] {
                update.edit_b(row, Change::Add(value * step), None);
            }
        }
        if version == LAST_VERSION {
            update.edit_entry(NONZERO_ROW, NONZERO_ROW, Change::Add(1.0), None);
            update.edit_b(NONZERO_ROW, Change::Add(exact(version, NONZERO_ROW)), None);
        }
        update
    }
}

#[test]
fn followed_entries_are_estimated_within_their_bounds_before_x_is_settled() {
    with_node(async |node| {
        let session = open(&node, tridiagonal::system(), MethodName::Jacobi).await;
        node.read(session, Some(SystemVersion(0)), Unknowns::ALL).await.unwrap();

        let subscribe = async |follow| {
            node.subscribe(session, follow, None, &ClientSocket::default()).await.unwrap()
        };
        // The exact solution is zero in row 504, and nonzero in row 505.
        let mut frames = subscribe(Follow::Entries([504, 505].into())).await;
        let _other = subscribe(Follow::Entries([7, 505].into())).await;

        let mut last_sequence = None;
        let mut estimated_version = 0;
        for version in 1..=tridiagonal::LAST_VERSION {
            let node = node.clone();
            let updates = vec![SourcedUpdate::new(tridiagonal::update_to(version), None)];
            actix_rt::spawn(async move { node.apply_updates(session, updates).await.unwrap() });

            while estimated_version < version {
                for frame in frames.next().await.unwrap().frames() {
                    let settled = frame.update().and_then(|update| update.live?.settled);
                    assert!(settled.is_none_or(|settled| settled.version.0 < version), "{version}");

                    let previous_sequence = last_sequence.replace(frame.sequence);
                    let FrameBody::Estimates(estimates) = &frame.body else { continue };
                    estimated_version = frame.system_version.0;
                    // Estimates take no sequence number of their own.
                    assert_eq!(Some(frame.sequence), previous_sequence);
                    assert_eq!(&*estimates.indices, &[504, 505][..]);

                    let largest_entry =
                        tridiagonal::exact(estimated_version, tridiagonal::NONZERO_ROW);
                    for (position, row) in [504, 505].into_iter().enumerate() {
                        let exact = tridiagonal::exact(estimated_version, row);
                        let bound = estimates.error_bounds[position];
                        assert!((estimates.values[position] - exact).abs() <= bound, "{frame:?}");
                        assert!(bound < 1e-2 * largest_entry, "{frame:?}");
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
                let mut update = Update::new();
                for k in 0..6usize.pow(version) {
                    update.set_b(37 * k, version.into());
                }
                node.apply_updates(session, vec![SourcedUpdate::new(update, None)]).await.unwrap();
                read(version.into()).await.unwrap();
            }
            node.solution(session).await.unwrap().x
        };
        assert!(solve(Follow::Progress).await == solve(Follow::Entries([1, 2].into())).await);
    });
}

#[test]
fn factorization_that_does_not_fit_beside_another_is_never_started() {
    let text = "
name: room for one factor
time_limit: 1000 s
node: { workers: 1, memory_limit: 6000000, store: { durability: sync } }
sessions: [{ name: unused, system: { kind: poisson_2d, side: 2 } }]";

    with_nodes(&Scenario::from_yaml(text).unwrap(), 1, async |nodes| {
        let node = &nodes[0];
        let mut endings = Vec::new();
        let mut sessions = Vec::new();
        for _ in 0..2 {
            let request = live_session(gallery::poisson_2d(90, 1).unwrap(), MethodName::Direct);
            let opened = node.open(request).await.unwrap();
            let mut frames = opened.frames.unwrap();
            endings.push(Box::pin(async move { while frames.next().await.is_some() {} }));
            sessions.push(opened.session);
        }

        let ((), ended, _open_streams) = select_all(endings).await;
        let charged_mb = node.health().await.unwrap().memory_usage_mb;
        let evicted = node.status(sessions[ended]).await.unwrap();
        assert_eq!(evicted.state, SessionState::Evicted);
        assert!(charged_mb <= 6.0, "{charged_mb} MB in all");
    });
}

/// Opens two equal sessions at once, each of which must wait for an eviction. The node's memory
/// limit is `limit_in_sessions` times the size of one. Returns the errors.
fn errors_of_two_waiting_sessions(limit_in_sessions: u64) -> Vec<NodeError> {
    let waiting_session = || live_session(gallery::poisson_2d(60, 1).unwrap(), MethodName::Hybrid);
    let solver = waiting_session().solver;
    let checkpoint = weir_policy::stored_bytes::checkpoint_bytes(solver.order(), solver.nonzeros());
    let memory_limit = limit_in_sessions * (solver.memory_bytes() + checkpoint);
    let text = format!(
        "
name: three slots
time_limit: 1000 s
node: {{ max_sessions: 3, memory_limit: {memory_limit}, store: {{ durability: sync }} }}
sessions: [{{ name: unused, system: {{ kind: poisson_2d, side: 2 }} }}]"
    );

    with_nodes(&Scenario::from_yaml(&text).unwrap(), 1, async move |nodes| {
        let node = &nodes[0];
        let tiny_system = || gallery::poisson_2d(2, 1).unwrap();
        open(node, tiny_system(), MethodName::Hybrid).await;
        open(node, tiny_system(), MethodName::Hybrid).await;

        // The heartbeats of a third session let virtual time pass, until the first two are idle.
        let followed = node.open(live_session(tiny_system(), MethodName::Hybrid)).await.unwrap();
        let mut frames = followed.frames.unwrap();
        while node.status(followed.session).await.unwrap().elapsed_ms < 30_000.0 {
            frames.next().await.unwrap();
        }

        let results = join_all([node.open(waiting_session()), node.open(waiting_session())]).await;
        results.into_iter().filter_map(Result::err).collect()
    })
}

#[test]
fn sessions_that_wait_for_admission_take_at_most_a_quarter_of_the_memory_limit() {
    let errors = errors_of_two_waiting_sessions(8);
    assert!(errors.is_empty(), "{errors:?}");

    let errors = errors_of_two_waiting_sessions(7);
    assert!(matches!(errors[..], [NodeError::Overloaded(Overload::Sessions { .. })]), "{errors:?}");
}
