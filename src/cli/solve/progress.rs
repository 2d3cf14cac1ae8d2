//! The progress bar of `weir solve`. Progress is measured on a logarithmic scale from the initial
//! residual to the tolerance.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use weir_policy::convergence::ConvergenceTracker;
use weir_policy::residuals::Observation;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_solver::Solver;
use weir_solver::advanced::{MethodSwitch, Preparation, Progress, SolverExt};

use crate::cli::solve::driver::Observer;

const TICKS: u64 = 1_000;
const REDRAW_INTERVAL: Duration = Duration::from_millis(50);

/// The base-10 logarithms of the initial and the target residual norm.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Decades {
    start: f64,
    target: f64,
}

impl Decades {
    pub(crate) fn new(residual_norm: f64, residual_threshold: f64) -> Self {
        Self { start: residual_norm.log10(), target: residual_threshold.log10() }
    }

    /// Returns how far the residual has fallen from its initial norm toward the target, from 0 to 1
    /// on a logarithmic scale.
    pub(crate) fn fraction(&self, residual_norm: f64) -> f64 {
        if residual_norm.is_nan() {
            return 0.0;
        }
        // The quotient is NaN if the solve starts at the target, which counts as complete.
        let fraction = (self.start - residual_norm.log10()) / (self.start - self.target);
        if fraction.is_nan() { 1.0 } else { fraction.clamp(0.0, 1.0) }
    }
}

/// A progress bar whose position and residual are refreshed at most 20 times per second.
pub(crate) struct ProgressDisplay {
    bar: ProgressBar,
    decades: Decades,
    convergence: ConvergenceTracker,
    b_norm: f64,
    clock: Clock,
    last_drawn: Moment,
}

impl ProgressDisplay {
    /// Shows the solve's progress bar on standard error, or hides it if that is not a terminal.
    pub(crate) fn start(solver: &mut Solver, clock: &Clock) -> Self {
        let residual_norm = solver.residual_norm();
        let threshold = solver.state().residual_threshold;
        let mut convergence = ConvergenceTracker::default();
        convergence.observe(Observation { iteration: 0, residual_norm });
        let bar = if std::io::stderr().is_terminal() {
            ProgressBar::with_draw_target(Some(TICKS), ProgressDrawTarget::stderr())
        } else {
            ProgressBar::hidden()
        };
        bar.set_style(style());
        bar.set_message(format!("setting up {}", solver.selection().method));
        bar.enable_steady_tick(Duration::from_millis(100));
        Self {
            bar,
            decades: Decades::new(residual_norm, threshold),
            convergence,
            b_norm: solver.state().b_norm,
            clock: clock.clone(),
            last_drawn: clock.now(),
        }
    }

    /// Clears the progress bar from the terminal to make way for the solve's report.
    pub(crate) fn finish(self) {
        self.bar.finish_and_clear();
    }
}

impl Observer for ProgressDisplay {
    fn on_setup(&mut self, preparation: &Preparation) {
        self.bar.set_message(preparation.description.clone());
    }

    fn on_iteration(&mut self, progress: Progress) {
        let now = self.clock.now();
        if self.bar.is_hidden() || now.since(self.last_drawn) < REDRAW_INTERVAL {
            return;
        }
        self.last_drawn = now;
        let Progress { iteration, residual_norm, .. } = progress;
        let rate = self.convergence.observe(Observation { iteration, residual_norm });
        let rate = rate.map_or(String::new(), |rate| format!(", ×{rate:.3}"));
        let relative = progress.residual_norm / self.b_norm;
        self.bar
            .set_position((self.decades.fraction(progress.residual_norm) * TICKS as f64) as u64);
        self.bar.set_message(format!(
            "iteration {}, residual {relative:.1e}{rate}",
            progress.iteration
        ));
    }

    fn on_switch(&mut self, switch: &MethodSwitch) {
        self.bar.println(format!("{} → {}: {}", switch.from, switch.to, switch.reason));
    }
}

pub(crate) fn style() -> ProgressStyle {
    ProgressStyle::with_template("{elapsed:>4} [{bar:24.cyan/dim}] {percent:>3} % {wide_msg}")
        .expect("the template is valid")
        .progress_chars("━╸─")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_logarithmic_and_clamped() {
        let decades = Decades::new(1e2, 1e-6);
        for (residual_norm, fraction) in
            [(1e2, 0.0), (1e-2, 0.5), (1e-6, 1.0), (1e9, 0.0), (0.0, 1.0), (f64::NAN, 0.0)]
        {
            let found = decades.fraction(residual_norm);
            assert!((found - fraction).abs() < 1e-12, "{residual_norm:e}: {found}");
        }
    }

    #[test]
    fn already_converged_solve_is_complete() {
        assert_eq!(Decades::new(0.0, 0.0).fraction(0.0), 1.0);
    }
}
