//! The first step of what-if queries and sensitivities: factorizing a snapshot of a session's system.

use std::sync::Arc;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::queries::what_if::query_problem;
use weir_runtime::measurement::Measurement;
use weir_solver::{CancelToken, Options, WhatIf};

use crate::access::Access;
use crate::api::cancel::CancelOnDrop;
use crate::api::settlement::check_no_feed_gap;
use crate::openapi::Operation;
use crate::request::params::VersionParams;

/// One version of a session's system, ready to be queried.
pub(super) struct FactorizedSnapshot {
    pub what_if: Arc<WhatIf>,
    pub version: SystemVersion,
    pub doubtful_inputs: usize,
    /// Covers `what_if`. The query adds its own memory.
    pub memory: Reservation,
}

/// Factorizes a snapshot of `session`, unless its factorization is cached, and passes it to `query`.
/// Both run on the blocking pool, in one compute slot. Dropping the future cancels them.
pub(super) async fn query_snapshot<T, Q>(
    access: &Access,
    session: SessionId,
    query: Q,
) -> Result<T, Problem>
where
    T: Send + 'static,
    Q: FnOnce(FactorizedSnapshot, &CancelToken) -> Result<T, Problem> + Send + 'static,
{
    let cancel_guard = CancelOnDrop::default();
    let cancel = cancel_guard.token();

    // This is awaited only once a compute slot is free, so that queued requests hold no snapshot.
    let take_snapshot = async {
        let (SystemSnapshot { system_version, matrix, b, network, doubtful_inputs }, mut memory) =
            access.node.reserved_system(session).await?;
        check_no_feed_gap(&access.node.status(session).await?)?;
        let cached = memory.cached::<WhatIf>(session);
        let node = access.node.clone();
        let max_memory_bytes = access.decoder.reserve_solver(&mut memory, &matrix)?;

        let factorize_and_query = move || {
            let options = Options { max_memory_bytes, ..Options::default() };
            let what_if =
                WhatIf::with_previous(cached.as_deref(), (matrix, b), network, &options, &cancel)
                    .map_err(|error| query_problem(&error, ""))?;
            let what_if = Arc::new(what_if);

            let is_reused = cached.is_some_and(|cached| cached.shares_factorization(&what_if));
            if !is_reused {
                node.measure(Measurement::QueryFactorized);
            }
            memory.resize(what_if.memory_bytes())?;

            // Without a factor there is nothing to reuse, and the next request may have room for one.
            if !what_if.is_iterative() {
                memory.cache(session, Arc::clone(&what_if), what_if.memory_bytes());
            }

            query(
                FactorizedSnapshot { what_if, version: system_version, doubtful_inputs, memory },
                &cancel,
            )
        };
        Ok(factorize_and_query)
    };
    access.decoder.run_query(take_snapshot).await
}

/// Documents the parameter and the problems that follow from [`query_snapshot`].
pub(super) fn document_snapshot_query(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    operation
        .query::<VersionParams>()
        .problems(&[UnknownSession, SessionEnded, SolutionNotReady, TooManySessions, UnknownName])
        .problems(&[InsufficientMemory, InvalidSystem, Singular, PrecisionLimit, MemoryBudget])
        .problems(&[IterationLimit, Breakdown, Indefinite, Diverged, Stagnated, FeedGap])
}
