//! Restricts frames to the part of `x` that a subscriber follows.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{Frame, FrameBody, IterationUpdate, Solution, XPartial};

/// Returns `frame` as a subscriber receives it, or `None` if it does not. O(k log n) for k selected
/// entries.
pub(crate) fn select_frame(frame: &Arc<Frame>, follow: &Follow) -> Option<Arc<Frame>> {
    let body = match (&frame.body, follow) {
        (FrameBody::IterationUpdate(update), _) => select_changes(update, follow),
        (FrameBody::Solution(_) | FrameBody::Snapshot(_), _) if !follow.includes_solution() => {
            return None;
        }
        (FrameBody::Solution(solution), Follow::Entries(indices)) => {
            Some(FrameBody::Solution(select_entries(solution, indices)))
        }
        (FrameBody::Snapshot(solution), Follow::Entries(indices)) => {
            Some(FrameBody::Snapshot(select_entries(solution, indices)))
        }
        (FrameBody::Estimates(all), Follow::Entries(followed)) => {
            let entries = (0..all.indices.len())
                .map(|k| (all.indices[k], all.values[k], all.error_bounds[k]));
            let mut own =
                entries.filter(|entry| followed.binary_search(&entry.0).is_ok()).peekable();
            own.peek()?;
            Some(FrameBody::Estimates(Box::new(own.collect())))
        }
        (FrameBody::Estimates(_), _) => return None,
        _ => None,
    };
    Some(body.map_or_else(|| Arc::clone(frame), |body| Arc::new(Frame { body, ..**frame })))
}

/// Returns the selected part of an iteration update, or `None` if that is all of it.
fn select_changes(update: &IterationUpdate, follow: &Follow) -> Option<FrameBody> {
    let changes = &update.x_partial;
    let x_partial = match follow {
        Follow::All => changes.listed()?,
        Follow::Entries(indices) | Follow::Labeled { indices, .. } => changes.select(indices),
        Follow::Largest { .. } => changes.preview().or_else(|| changes.listed())?,
        Follow::Progress => XPartial::default(),
    };
    Some(FrameBody::IterationUpdate(Box::new(IterationUpdate { x_partial, ..*update })))
}

/// Returns the entries of `solution` at `indices`. Those beyond its end, which a replacement of the
/// system can cause, are left out.
fn select_entries(solution: &Solution, indices: &[u32]) -> Solution {
    let indices = &indices[..indices.partition_point(|index| *index < solution.unknowns)];
    let x = Arc::new(indices.iter().map(|&index| solution.x[index as usize]).collect());
    let select =
        |all: &Arc<Vec<String>>| indices.iter().map(|&index| all[index as usize].clone()).collect();
    let labels = solution.labels.as_ref().map(select).map(Arc::new);
    Solution {
        indices: Some(indices.into()),
        x,
        labels,
        accuracy: solution.accuracy.clone(),
        ..*solution
    }
}

/// Replaces the labels in `requested` by their positions among `candidates`.
pub(crate) fn locate<'a>(
    requested: &Follow,
    candidates: impl Iterator<Item = (u32, &'a String)>,
) -> Follow {
    let Follow::Labeled { indices, labels } = requested else { return requested.clone() };
    let found = candidates
        .filter(|&(_, label)| labels.binary_search(label).is_ok())
        .map(|(index, _)| index);
    Follow::Entries(BTreeSet::from_iter(found.chain(indices.iter().copied())).into_iter().collect())
}

/// Iterates over the positions and labels that `frame` announces.
pub(crate) fn new_labels(frame: &Frame) -> impl Iterator<Item = (u32, &String)> {
    let all = if let FrameBody::Solution(solution) = &frame.body {
        solution.labels.as_deref()
    } else {
        None
    };
    let changed = frame.update().into_iter().flat_map(|update| &update.x_partial.labels);
    (0..).zip(all.into_iter().flatten()).chain(changed.map(|(index, label)| (*index, label)))
}
