//! Live sessions for a node in the test process.

use std::sync::Arc;

use weir_node::NewSession;
use weir_policy::ids::{NodeId, SystemVersion};
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::clock::Clock;
use weir_runtime::entropy::Entropy;
use weir_runtime::environment::Environment;
use weir_runtime::origin::Scope;
use weir_runtime::recorder::{EventSink, Record, Recorder};
use weir_runtime::stopwatch::WorkCost;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::advanced::{LinearSystem, Mode, PartialXLimit, SolverExt};
use weir_solver::{Change, MethodName, Options, Solver, Update};
use weir_stream::frame_channel::ClientSocket;

const TOLERANCE: f64 = 1e-10;

pub(crate) fn live_session(system: LinearSystem, method: MethodName) -> NewSession {
    let options = Options { method, tolerance: TOLERANCE, ..Options::default() };
    let solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
    let stream = StreamOptions {
        live: true,
        max_x_partial_entries: PartialXLimit::All,
        ..StreamOptions::default()
    };
    NewSession {
        solver: Box::new(solver),
        stream,
        warnings: vec![],
        subscriber: Some(ClientSocket::default()),
    }
}

pub(crate) fn add_cost(row: usize, amount: f64) -> SourcedUpdate {
    let mut update = Update::default();
    update.edit_b(row, Change::Add(amount), None);
    SourcedUpdate::new(update, None)
}

pub(crate) fn accepted(version: u64) -> UpdateVerdict {
    UpdateVerdict::Accepted { system_version: SystemVersion(version), superseded: 0 }
}

struct NoEvents;

impl EventSink for NoEvents {
    fn accept(&self, _: Record, _: &Scope) {}
}

/// Returns the environment of a node without peers, faults or telemetry.
pub(crate) fn plain_environment(clock: Clock) -> Environment {
    let node = NodeId::default();
    Environment {
        node,
        entropy: Entropy::seeded(clock.now().nanoseconds(), node),
        recorder: Recorder::new(node, clock.clone(), Arc::new(NoEvents)),
        clock,
        work_cost: WorkCost::Charged { picoseconds_per_nonzero: 1_000 },
        cpu: None,
        links: None,
        keys: None,
        fault_injector: None,
    }
}
