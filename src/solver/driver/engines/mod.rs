//! The engines that improve `x`. Each owns its setup and its measured cost, and sets `Attempt::end` when
//! it has ended. Whether its result is enough is decided in `judgment`.

mod direct;
mod iteration;
mod push;
mod rounds;

pub(super) use direct::DirectEngine;
pub(super) use iteration::IterativeEngine;
pub(super) use push::PushEngine;

/// The work of one step of a live solve: about 0.2 ms.
const SLICE_ENTRIES: u64 = 1 << 17;

/// Returns the running mean of the work per version, after a version that has taken `work`.
fn smoothed(mean: Option<u64>, work: u64) -> u64 {
    mean.map_or(work, |mean| mean.midpoint(work))
}
