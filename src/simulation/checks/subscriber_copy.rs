//! A subscriber's copy of `x`, built only from its frames, and its comparison with the solver's `x`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::RangeInclusive;

use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{Frame, FrameBody, XPartial};

use crate::checks::findings::CheckFailure;

/// The indices that a subscriber follows with [`Selection::Listed`].
const LISTED: [u32; 3] = [0, 2, 5];

/// A hash of the length of `x` and of the bits of its selected entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateDigest(u64);

/// The entries of `x` that a simulated subscriber follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    All,
    Listed,
}

impl Selection {
    pub(crate) fn follow(self) -> Follow {
        match self {
            Self::All => Follow::All,
            Self::Listed => Follow::Entries(LISTED.into()),
        }
    }

    pub(crate) fn digest(self, x: &[f64]) -> StateDigest {
        let mut hasher = DefaultHasher::new();
        hasher.write_usize(x.len());
        let add = |value: &f64| hasher.write_u64(value.to_bits());
        match self {
            Self::All => x.iter().for_each(add),
            Self::Listed => LISTED.iter().filter_map(|index| x.get(*index as usize)).for_each(add),
        }
        StateDigest(hasher.finish())
    }
}

/// What a subscriber knows of `x`. Entries that it has not received are NaN.
#[derive(Debug)]
pub(crate) struct SubscriberCopy {
    selection: Selection,
    x: Vec<f64>,
}

impl SubscriberCopy {
    pub(crate) fn new(selection: Selection) -> Self {
        Self { selection, x: vec![] }
    }

    /// Applies `frame`. If it says that `x` is settled, returns the outcome of a comparison with the
    /// solver: `has_published` returns whether that had a state with a digest at one of some versions.
    pub(crate) fn apply(
        &mut self,
        frame: &Frame,
        has_published: impl Fn(StateDigest, RangeInclusive<SystemVersion>) -> bool,
    ) -> Option<Result<(), CheckFailure>> {
        let failure = |problem: &str| {
            let kind = frame.body.type_name();
            let number = frame.sequence.0;
            Err((Invariant::SubscribersAreExact, format!("at frame {number} ({kind}), {problem}")))
        };

        // The earliest version at which the solver may have had this `x`, if it is settled.
        let earliest = match &frame.body {
            FrameBody::SessionOpened(opened) => {
                self.x.resize(opened.analysis.order, f64::NAN);
                None
            }
            FrameBody::SystemReplaced(replaced) => {
                self.x.resize(replaced.unknowns, f64::NAN);
                None
            }
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                self.x = vec![f64::NAN; solution.unknowns as usize];
                for (position, value) in solution.x.iter().enumerate() {
                    let index = solution
                        .indices
                        .as_ref()
                        .map_or(position, |indices| indices[position] as usize);
                    self.x[index] = *value;
                }
                None
            }
            FrameBody::IterationUpdate(update) => {
                if update.x_partial.indices.iter().any(|index| *index as usize >= self.x.len()) {
                    return Some(failure("an index is beyond the end of the subscriber's x"));
                }
                update.x_partial.apply_to(&mut self.x);
                update.live.and_then(|live| live.settled).map(|_| frame.system_version)
            }
            FrameBody::ConvergenceSignal(signal) => signal.settled_version,
            _ => None,
        };
        let versions = earliest?..=frame.system_version;

        if has_published(self.selection.digest(&self.x), versions) {
            Some(Ok(()))
        } else {
            Some(failure("the subscriber's x differs from the solver's"))
        }
    }
}

/// The label and value that a subscriber has received for each position.
#[derive(Debug, Default)]
pub(crate) struct LabeledCopy {
    entries: BTreeMap<u32, (String, f64)>,
}

impl LabeledCopy {
    /// Applies `frame`, and returns the copy if it is said to solve the frame's version.
    pub(crate) fn apply(&mut self, frame: &Frame) -> Option<Vec<(String, f64)>> {
        let is_solved = match &frame.body {
            FrameBody::SessionOpened(_) | FrameBody::SystemReplaced(_) => {
                self.entries.clear();
                false
            }
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                let indices = (0..solution.x.len())
                    .map(|k| solution.indices.as_ref().map_or(k as u32, |indices| indices[k]));
                let labels = solution.labels.as_deref().into_iter().flatten().cloned();
                self.entries = indices.zip(labels.zip(solution.x.iter().copied())).collect();
                solution.converged
            }
            FrameBody::IterationUpdate(update) => {
                let XPartial { indices, values, labels, .. } = &update.x_partial;
                self.entries.extend(
                    labels.iter().map(|(index, label)| (*index, (label.clone(), f64::NAN))),
                );
                for (index, value) in indices.iter().zip(values) {
                    let (_, known) = self.entries.entry(*index).or_default();
                    *known = *value;
                }
                update.live.is_some_and(|live| live.converged)
            }
            _ => false,
        };
        is_solved.then(|| self.entries.values().cloned().collect())
    }
}
