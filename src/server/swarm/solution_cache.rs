//! Deduplication of solution vectors received from a peer. Without it, a thousand slow readers of
//! one session would hold a thousand copies of `x`.

use std::sync::{Arc, Weak};

use weir_protocol::stream::frame::FrameBody;
use weir_session::query::QueryResult;

use crate::message::Response;

/// Minimum length of a solution vector `x` received from another node for which identical copies
/// are made to share one allocation.
const MIN_UNKNOWNS: usize = 1_024;

/// Weak references to the solution vectors received on one connection from another node, so that
/// identical copies of `x` can share one allocation.
#[derive(Debug, Default)]
pub(crate) struct SolutionCache(Vec<Weak<Vec<f64>>>);

impl SolutionCache {
    /// Replaces each `x` in `response` with a bitwise equal cached vector, if there is one. The
    /// worst-case cost is linear in the total size of the cached vectors.
    pub(crate) fn deduplicate(&mut self, response: &mut Response) {
        if let Response::Query(QueryResult::Solution(result)) = response
            && let Some(state) = &mut result.state
        {
            self.intern(&mut state.x);
        }
        if let Response::Frames(frames) = response {
            for frame in frames.iter_mut().filter_map(Arc::get_mut) {
                if let FrameBody::Solution(solution) | FrameBody::Snapshot(solution) =
                    &mut frame.body
                {
                    self.intern(&mut solution.x);
                }
            }
        }
    }

    fn intern(&mut self, x: &mut Arc<Vec<f64>>) {
        if x.len() < MIN_UNKNOWNS {
            return;
        }
        self.0.retain(|cached| cached.strong_count() > 0);
        let bits = |value: &f64| value.to_bits();
        let mut cached = self.0.iter().rev().filter_map(Weak::upgrade);
        match cached.find(|cached| cached.iter().map(bits).eq(x.iter().map(bits))) {
            Some(cached) => *x = cached,
            None => self.0.push(Arc::downgrade(x)),
        }
    }
}
