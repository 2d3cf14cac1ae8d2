//! What a server needs beyond the everyday API. Most programs do not need this module.
//!
//! | task | use |
//! |---|---|
//! | run the solver piece by piece, report progress, and run setups on other threads | [`SolverExt`], [`StepReport`], [`SetUpJob`] |
//! | assemble and analyze a system before solving it | [`LinearSystem`], [`analysis`] |
//! | inspect an error | [`Diagnosis`] |
//! | compute single entries of `x` without a full solve | [`entries`] |
//! | stream the entries of `x` that changed | [`ChangeTracker`] |
//! | verify a solution, and correct drift | [`Probed`], [`Replica`], [`Correction`] |
//! | restore a system from a log of updates | [`replay`] |

mod change_tracker;
mod solver_ext;

pub use change_tracker::{ChangeTracker, Changes, XPartialMax};
pub use solver_ext::SolverExt;

pub use crate::bounds::replica::{Replica, ResidualBounds};
pub use crate::cold::Selection;
pub use crate::direct::updatable::PathRefusal;
pub use crate::error::Diagnosis;
pub use crate::live::engine::{SetUp, SetUpJob};
pub use crate::live::report::{
    EngineName, LiveRefusal, LiveStop, RelaxationEnd, RelaxationFailure, Settlement,
};
pub use crate::live::solve::{Accepted, Drain, Next, StepReport};
pub use crate::live::system::{LiveFault, ReplayFault, replay};
pub use crate::phase::Mode;
pub use crate::sparse::assembly::{assemble, matrix_faults};
pub use crate::sparse::solved::row_limit;
pub use crate::sparse::system::{LinearSystem, MatrixArrays, Rows, SystemFault, SystemMember};
pub use crate::types::correction::{Corrected, Correction, Remedies};
pub use crate::types::memory_fault::{FaultPlace, MemoryFault};
pub use crate::types::options::OptionFault;
pub use crate::types::outcome::{
    MethodSwitch, Outcome, Preparation, Progress, Refusal, StopReason, Work,
};
pub use crate::types::probe::Probed;
pub use crate::types::timer::Timer;
pub use crate::types::update::{
    DeltaFault, DeltaMember, Edit, EditFault, EntryPlace, RhsPlace, VALUE_MAX,
};

/// The structure of a matrix: symmetry, diagonal dominance, definiteness, and which methods will converge.
pub mod analysis {
    pub use crate::analysis::{
        Analysis, Asymmetry, Bandwidth, Components, Definiteness, Diagonal, Dominance,
        DominanceKind, Entry, HMatrixProof, Prospect, Signs, StructuralRank, Structure, Symmetry,
        Verdict, Violation,
    };
}

/// Single entries of `x`, with error bounds, by local push and random walks.
pub mod entries {
    pub use crate::entries::{
        Accuracy, BoundKind, EntryAnswer, EntryEnd, EntryFault, EntryMethod, Inquiry, InquiryFault,
        InquiryOptions, Patience, SetUp,
    };
    pub use crate::live::engine::LiveInquiry;
}

/// The random numbers behind [`gallery`](crate::gallery). A seed gives the same numbers in every version.
pub mod draws {
    pub use crate::sparse::draws::{below, signed, uniform, uniform_vector};
}
