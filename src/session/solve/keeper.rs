//! Who keeps `x`: the engine of the solve, until it has converged or its system changes; then one that keeps it solved.
//! What both can tell is asked here, so that nobody else has to know which one it is.

use weir_solver::advanced::{Engine, MemoryFault, Outcome, Remedies, Selection};
use weir_solver::{Accuracy, Options};

use crate::ids::SystemVersion;
use crate::protocol::record::Checkpoint;
use crate::session::solve::Solve;
use crate::session::solve::live::LiveSolve;

/// Who keeps `x`. Empty only while a solve is handed over.
pub(super) struct Solver(pub Option<Keeper>);

pub(super) enum Keeper {
    /// The engine of the solve, until it has converged or its system changes.
    Solving(Box<Engine>),
    Live(Box<LiveSolve>),
}

impl Solver {
    pub fn get(&self) -> &Keeper {
        self.0.as_ref().expect("a solve that is handed over arrives")
    }

    pub fn get_mut(&mut self) -> &mut Keeper {
        self.0.as_mut().expect("a solve that is handed over arrives")
    }
}

impl Solve {
    /// The method and preconditioner in force.
    pub fn selection(&self) -> &Selection {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.selection(),
            Keeper::Live(live) => live.engine().selection(),
        }
    }

    /// Iterations of all methods.
    pub fn iteration(&self) -> u64 {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.iteration(),
            Keeper::Live(live) => live.engine().iteration(),
        }
    }

    pub fn system_version(&self) -> SystemVersion {
        match self.solver.get() {
            Keeper::Solving(_) => self.origin.0,
            Keeper::Live(live) => live.system_version(),
        }
    }

    /// `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.rhs_norm(),
            Keeper::Live(live) => live.engine().rhs_norm(),
        }
    }

    /// The residual norm at or below which the system is solved.
    pub fn residual_threshold(&self) -> f64 {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.residual_threshold(),
            Keeper::Live(live) => live.engine().residual_threshold(),
        }
    }

    pub(super) fn options(&self) -> &Options {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.options(),
            Keeper::Live(live) => live.engine().options(),
        }
    }

    /// `‖x‖∞`. O(n) before the solve is live.
    pub(super) fn x_max(&mut self) -> f64 {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => {
                engine.solution().iter().fold(0.0, |most: f64, x| most.max(x.abs()))
            }
            Keeper::Live(live) => live.engine().x_max(),
        }
    }

    /// n and the stored entries of `A`.
    pub fn size(&self) -> (usize, usize) {
        match self.solver.get() {
            Keeper::Solving(engine) => (engine.system().order(), engine.system().nonzeros()),
            Keeper::Live(live) => (live.engine().order(), live.engine().nonzeros()),
        }
    }

    /// Whether the present state meets its tolerance.
    pub fn is_converged(&self) -> bool {
        match self.solver.get() {
            Keeper::Solving(engine) => {
                matches!(engine.outcome(), Some(Outcome::Converged { .. }))
            }
            Keeper::Live(live) => live.engine().is_settled(),
        }
    }

    /// The latest version of the system that `x` is known to solve.
    pub fn settled_version(&self) -> Option<SystemVersion> {
        match self.solver.get() {
            Keeper::Solving(_) => self.is_converged().then(|| self.system_version()),
            Keeper::Live(live) => {
                let settlement = live.engine().settlement()?;
                Some(SystemVersion(settlement.version))
            }
        }
    }

    /// A copy of the present `x`. O(n).
    pub fn copy_x(&mut self) -> Vec<f64> {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => engine.solution().to_vec(),
            Keeper::Live(live) => live.engine().copy_x(),
        }
    }

    /// The true `‖b − A x‖₂`, measured now where nobody knows it, and what is known of the error of `x`.
    pub fn standing(&mut self) -> (f64, Option<Accuracy>) {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => {
                let accuracy = engine.outcome().is_some().then(|| engine.accuracy());
                (engine.true_residual_norm(), accuracy)
            }
            Keeper::Live(live) => {
                let residual_norm = live.engine_mut().measure();
                (residual_norm, Some(live.accuracy()))
            }
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        let solver = match self.solver.get() {
            Keeper::Solving(engine) => engine.memory_bytes() + self.origin.2.memory_bytes(),
            Keeper::Live(live) => live.memory_bytes(),
        };
        solver + self.changes.memory_bytes()
    }

    /// Bytes that the next step is predicted to take beyond [`memory_bytes`](Self::memory_bytes).
    pub fn next_step_bytes(&self) -> u64 {
        match self.solver.get() {
            Keeper::Solving(engine) if self.sends_out() => {
                engine.next_step_bytes() + engine.snapshot_bytes()
            }
            Keeper::Solving(engine) => engine.next_step_bytes(),
            Keeper::Live(live) => live.engine().next_step_bytes(),
        }
    }

    /// The system as it stands, and `x`. O(nnz).
    pub fn checkpoint(&mut self) -> Checkpoint {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => {
                let (version, accepted, reports) = self.origin.clone();
                Checkpoint { version, accepted, reports, ..Checkpoint::of(engine) }
            }
            Keeper::Live(live) => live.checkpoint(),
        }
    }

    /// Whether it is to mend itself, where another method than the one asked for may be what it takes.
    pub fn auto_correction(&self) -> bool {
        self.options().auto_correction
    }

    /// Which corrections would change anything.
    pub fn remedies(&self) -> Remedies {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.remedies(),
            Keeper::Live(live) => live.engine().remedies(),
        }
    }

    /// Whether a residual norm that grows means that it goes astray.
    pub fn is_judged_by_trend(&self) -> bool {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.is_judged_by_trend(),
            // Its norm grows with every change.
            Keeper::Live(_) => false,
        }
    }

    /// How far the residual kept was off at most since the last call, in parts of what it should be.
    pub(super) fn take_gap(&mut self) -> f64 {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => engine.take_gap(),
            Keeper::Live(live) => live.engine_mut().take_gap(),
        }
    }

    /// Lets a number in memory become another one.
    pub fn suffer(&mut self, fault: MemoryFault) {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => engine.suffer(fault),
            Keeper::Live(live) => live.engine_mut().suffer(fault),
        }
    }
}
