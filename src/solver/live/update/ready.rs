//! A path that is set up: works in what waits along its paths, solves, and measures what came of it.

use super::build::FLOPS_PER_ENTRY;
use super::{PathGoal, prepared, touching};
use crate::direct::updatable::{ChangeRefusal, PathEngine, PathForecast};
use crate::live::report::{LiveEnd, LiveStop, LiveWork};
use crate::live::system::LiveSystem;
use crate::live::system::since::Since;
use crate::sparse::kernel;
use crate::types::outcome::Work;

/// A changed entry of `A` costs this many times its path: both triangles, read and written.
const CHANGE_PASSES: f64 = 4.0;

/// A factor that has lost so many digits is made anew.
const WEAR_MAX: f64 = 1e-7;

/// Steps of refinement in one call.
const CORRECTIONS_MAX: u32 = 6;

/// A factor and what has changed since it was last true.
#[derive(Debug)]
pub(super) struct Ready {
    pub engine: Box<PathEngine>,
    pub forecast: PathForecast,
    pub waiting: Since,
    /// Whether it has settled the system since it was made.
    pub has_served: bool,
}

/// What changes from here on, for a factor. When working the places in would take longer than factorising anew, they
/// are forgotten; those of `b` when a pass over all of `L` is shorter.
pub(super) fn since_factor(forecast: &PathForecast) -> Since {
    let path = forecast.path_entries_mean;
    let entries_max = (forecast.flops + 1e5) / (FLOPS_PER_ENTRY * CHANGE_PASSES * path);
    let rhs_max = 1.0 + forecast.entries as f64 / path;
    Since::up_to(entries_max as usize, rhs_max as usize)
}

/// What became of changes that waited.
pub(super) enum Caught {
    All(Work),
    /// Not all of them yet.
    Some(Work),
    Refused(ChangeRefusal, Work),
}

impl Ready {
    pub fn wants_factor(&self) -> bool {
        self.waiting.is_lost || self.engine.wear() > WEAR_MAX
    }

    /// Entries until settled: what waits, and one pass over the factor.
    pub fn work(&self) -> u64 {
        let Since { entries, rhs, rhs_is_lost, .. } = &self.waiting;
        let changes = CHANGE_PASSES * entries.len() as f64 + rhs.len() as f64;
        let passes = 1 + u64::from(*rhs_is_lost);
        (changes * self.forecast.path_entries_mean) as u64 + passes * self.forecast.entries
    }

    pub fn memory_bytes(&self) -> u64 {
        self.engine.memory_bytes() + self.waiting.memory_bytes()
    }

    /// Works changes in until none waits or `entries_max` is used up.
    pub fn catch_up(&mut self, live: &LiveSystem, entries_max: u64) -> Caught {
        let mut touched = 0;
        while let Some(((row, col), held)) = self.waiting.entries.pop_first() {
            let (row, col) = (row as usize, col as usize);
            match self.engine.change_entry(row, col, live.matrix().value(row, col) - held) {
                Ok(done) => touched += (CHANGE_PASSES * done.touched_entries as f64) as u64,
                Err(refusal) => return Caught::Refused(refusal, touching(touched)),
            }
            if touched >= entries_max {
                return Caught::Some(touching(touched));
            }
        }
        if self.waiting.rhs_is_lost {
            if self.engine.replace_rhs(live.rhs()).is_err() {
                unreachable!("the system keeps its order");
            }
            touched += self.forecast.entries;
            self.waiting.rhs_is_lost = false;
        }
        while let Some((row, held)) = self.waiting.rhs.pop_first() {
            match self.engine.change_rhs(row as usize, live.rhs()[row as usize] - held) {
                Ok(entries) => touched += entries,
                Err(refusal) => return Caught::Refused(refusal, touching(touched)),
            }
        }
        Caught::All(touching(touched))
    }

    /// Solves, and refines `x` until it is backward stable and meets the goal, or is accurate to its last digits.
    pub fn settle(
        &mut self,
        live: &mut LiveSystem,
        goal: PathGoal,
        mut work: Work,
    ) -> Result<(LiveWork, Option<f64>), LiveStop> {
        let measured = 2 * live.matrix().nonzeros() as u64 + 4 * live.order() as u64;
        let (before, norm_before) = (live.copy_x(), live.residual_norm());
        let mut x = vec![0.0; live.order()];
        work += touching(self.forecast.entries + measured);
        let is_finite = self.engine.solution(&mut x).is_ok() && live.replace_x(&x).is_ok();
        let is_accurate = |live: &LiveSystem, x: &[f64]| {
            live.residual_norm() <= goal.threshold && live.is_backward_stable(x)
        };
        let mut is_done = is_finite && !goal.is_near_floor && is_accurate(live, &x);
        if is_finite && !is_done {
            // Incremental updates of b leave rounding errors in the forward solve. Start the next solve without them.
            self.engine.replace_rhs(live.rhs()).expect("the system keeps its order");
            for _ in 0..CORRECTIONS_MAX {
                work += touching(2 * self.forecast.entries + 2 * measured);
                let Some(correction) = self.refine(live, &mut x) else { break };
                is_done = is_accurate(live, &x) || correction <= f64::EPSILON * kernel::max_abs(&x);
                if is_done {
                    break;
                }
            }
        }
        let reached = live.residual_norm();
        if is_done {
            self.has_served = true;
            return Ok((LiveWork { work, end: LiveEnd::Settled }, Some(reached)));
        }
        if reached > norm_before || reached.is_nan() {
            live.write_x(&before);
        }
        let left = Some(live.residual_norm());
        if self.engine.wear() > 0.0 {
            // The factor has been changed since it was made: it may be what is wrong.
            self.waiting.lose();
            let description = "the factor has worn: the path is to be factorised anew";
            return Ok((prepared(description.to_owned(), work), left));
        }
        let evidence =
            format!("refinement does not converge, and leaves a residual of {reached:.3e}");
        Err(LiveStop::NoPath { evidence })
    }

    /// Makes one step of refinement with an extra-precise residual. Returns the size of the correction, or `None` if it
    /// is not finite.
    fn refine(&mut self, live: &mut LiveSystem, x: &mut [f64]) -> Option<f64> {
        let mut correction = live.accurate_residual(x);
        self.engine.correct(&mut correction).ok()?;
        kernel::add_scaled(x, 1.0, &correction);
        live.replace_x(x).ok()?;
        Some(kernel::max_abs(&correction))
    }
}
