//! A session's history: reads of past states, its export and replay, and the causes of a change.

mod causes;
mod export;
pub(super) mod past;
mod replay;

pub(crate) use causes::GET_CAUSES;
pub(crate) use export::GET_HISTORY;
pub(crate) use replay::REPLAY_HISTORY;
use weir_policy::ids::SessionId;
use weir_protocol::history::{PastPoint, PointParam};
use weir_protocol::parse::Findings;
use weir_protocol::problem::Problem;
use weir_protocol::status::SessionStatus;
use weir_session::error::NodeError;
use weir_session::history::HistoryReader;
use weir_solver::CancelToken;

use crate::access::Access;

/// Parses the query parameter `name`, if it is present.
pub(super) fn past_point(
    param: Option<PointParam>,
    name: &str,
    findings: &mut Findings,
) -> Option<PastPoint> {
    param?.validate(name, findings)
}

/// Opens the history of `session` up to `until`, and runs `read` on the blocking pool, in a compute slot.
async fn read_history<T: Send + 'static>(
    access: &Access,
    session: SessionId,
    until: Option<PastPoint>,
    cancel: CancelToken,
    read: impl FnOnce(HistoryReader, SessionStatus) -> Result<T, NodeError> + Send + 'static,
) -> Result<T, Problem> {
    let _queue_permit = access.decoder.query_queue_permit()?;
    let (reader, status) = Box::pin(access.node.open_history(session, until, cancel)).await?;
    compute(access, move || read(reader, status)).await
}

async fn compute<T: Send + 'static>(
    access: &Access,
    job: impl FnOnce() -> Result<T, NodeError> + Send + 'static,
) -> Result<T, Problem> {
    access.decoder.run_query(async { Ok(move || Ok(job()?)) }).await
}
