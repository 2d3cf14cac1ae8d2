//! Live sessions for a node in the test process.

use weir_node::NewSession;
use weir_policy::ids::SystemVersion;
use weir_protocol::stream::options::StreamOptions;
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
