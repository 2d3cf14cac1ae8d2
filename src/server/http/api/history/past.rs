//! The parameter `at` of the reads of `x`, outputs, inputs and the system. Each function returns what the
//! read of the present does, from a solver of its own. Dropping its future cancels it.

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::history::PastPoint;
use weir_protocol::network::outputs::BYTES_PER_OUTPUT;
use weir_protocol::problem::Problem;
use weir_protocol::queries::inputs::InputStatus;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::SessionStatus;
use weir_session::error::NodeError;
use weir_session::history::PastSolve;
use weir_session::query::{InputSelection, OutputsResult, ReadResult, Unknowns};
use weir_solver::{Network, OutputSelection};

use super::read_history;
use crate::access::Access;
use crate::api::cancel::CancelOnDrop;
use crate::api::settlement::{WaitParams, check_solved};
use crate::request::decoder::RequestDecoder;

pub(crate) async fn system(
    access: &Access,
    session: SessionId,
    point: PastPoint,
) -> Result<(SystemSnapshot, Reservation), Problem> {
    let guard = CancelOnDrop::default();
    read_history(access, session, Some(point), guard.token(), move |mut reader, _| {
        let system = reader.state_at(point)?.into_system();
        let mut memory = reader.into_memory();
        memory.shrink_to(system.memory_bytes());
        Ok((system, memory))
    })
    .await
}

/// Returns the result and whether it is settled.
pub(crate) async fn solution(
    access: &Access,
    session: SessionId,
    point: PastPoint,
    unknowns: Unknowns,
) -> Result<(ReadResult, bool), Problem> {
    let read = move |solve: PastSolve, status, _| solve.read(status, &unknowns);
    let result = with_solver(access, session, point, read).await?;
    let is_settled = result.status.settled;
    Ok((result, is_settled))
}

pub(crate) async fn outputs(
    access: &Access,
    session: SessionId,
    point: PastPoint,
    selection: OutputSelection,
    wait: &WaitParams,
) -> Result<(OutputsResult, Reservation), Problem> {
    let read = move |solve: PastSolve, status, mut memory: Reservation| {
        let listed = if let OutputSelection::Listed(ids) = &selection { ids.len() } else { 0 };
        let name_bytes = Network::MAX_NAME_BYTES as u64;
        memory.grow((BYTES_PER_OUTPUT + name_bytes) * listed as u64 + solve.max_output_bytes())?;

        let (status, outputs) = solve.outputs(status, &selection)?;
        let sizes = outputs.values.iter().map(|output| BYTES_PER_OUTPUT + output.name.len() as u64);
        memory.shrink_to(sizes.sum());
        Ok((status, outputs, memory))
    };
    let (status, outputs, memory) = with_solver(access, session, point, read).await?;
    if wait.requires_solution() {
        check_solved(&status, outputs.converged)?;
    }
    Ok((outputs, memory))
}

pub(crate) async fn inputs(
    access: &Access,
    session: SessionId,
    point: PastPoint,
    selection: InputSelection,
) -> Result<(SystemVersion, Vec<InputStatus>, Reservation), Problem> {
    with_solver(access, session, point, move |solve, _, mut memory| {
        let inputs = solve.inputs(selection, &mut memory)?;
        memory.shrink_to(inputs.iter().map(InputStatus::memory_bytes).sum());
        Ok((solve.version(), inputs, memory))
    })
    .await
}

/// Calls `read` with a solver for the state at `point`, the current status, and the solver's reservation.
async fn with_solver<T: Send + 'static>(
    access: &Access,
    session: SessionId,
    point: PastPoint,
    read: impl FnOnce(PastSolve, SessionStatus, Reservation) -> Result<T, NodeError> + Send + 'static,
) -> Result<T, Problem> {
    let guard = CancelOnDrop::default();
    let cancel = guard.token();
    let decoder = RequestDecoder::clone(&access.decoder);
    read_history(access, session, Some(point), guard.token(), move |mut reader, status| {
        let state = reader.state_at(point)?;
        let mut memory = reader.into_memory();
        let max_memory_bytes =
            decoder.reserve_solver(&mut memory, &state.record.checkpoint.matrix)?;
        read(state.into_solve(max_memory_bytes, cancel)?, status, memory)
    })
    .await
}
