//! Low-level APIs for embedding the solver in a server. Most programs do not need this module.
//!
//! | task | use |
//! |---|---|
//! | run the solver step by step, report progress, and run setups on other threads | [`SolverExt`], [`StepReport`], [`SetupJob`] |
//! | assemble and analyze a system before solving it | [`LinearSystem`], [`analysis`] |
//! | inspect an error | [`Diagnosis`] |
//! | compute single entries of `x` without a full solve | [`entries`] |
//! | stream the entries of `x` that changed | [`ChangeTracker`] |
//! | verify a solution, and correct drift | [`RowProbe`], [`Claim`], [`Replica`], [`Correction`] |
//! | restore a system from a log of updates | [`replay`] |
//! | choose the threads of a call | `with_thread_pool`, with the feature `rayon` |
//! | run in a program that traps floating-point exceptions | [`with_masked_traps`] |

mod change_tracker;
mod claim;
#[cfg(feature = "serde")]
mod document;
mod float_environment;
mod solver_ext;
mod state;

pub use change_tracker::{ChangeTracker, ChangedEntries, DenseChange, PartialXLimit};
pub use claim::Claim;
#[cfg(feature = "serde")]
pub use document::{EdgeColumns, InputDocument, OutputDocument, UpdateDocument};
pub use float_environment::{reset_float_environment, with_masked_traps};
pub use solver_ext::SolverExt;
pub use state::{SolverState, StepReport};

pub use crate::accuracy::replica::{Replica, ResidualBounds};
pub use crate::driver::{
    Activity, ConsecutiveIterations, LiveStartError, Mode, NextStep, Selection, Settlement,
    SetupJob, SetupResult, Strategy, TrackedBounds, UpdateStats, WorkStats,
};
pub use crate::error::Diagnosis;
pub use crate::network::alerts::{Alerts, Observation, WatchRules};
pub use crate::network::labels::Labels;
pub use crate::network::names::NoSuggestions;
pub use crate::network::{
    Applied, EntryError, LimitChange, Replay, ReplayError, RoundingErrors, Subject, SubjectKind,
    SubjectState, replay,
};
pub use crate::sparse::assembly::{assemble, matrix_errors};
pub use crate::sparse::csr::{LinearSystem, MatrixArrays, Rows, SystemError, SystemField};
#[cfg(feature = "rayon")]
pub use crate::sparse::parallel::with_thread_pool;
pub use crate::types::correction::{AvailableCorrections, Correction, CorrectionReport};
pub use crate::types::decimal::{ByteSize, Decimal};
pub use crate::types::input::{InputEdits, OwnValue};
pub use crate::types::memory_fault::{FaultTarget, MemoryFault};
pub use crate::types::network::{Coordinate, OutputEdit, StructureEdits};
pub use crate::types::options::OptionError;
pub use crate::types::outcome::{
    MethodError, MethodSwitch, Outcome, Preparation, Progress, StopReason, Work,
};
pub use crate::types::probe::RowProbe;
pub use crate::types::timer::Timer;
pub use crate::types::update::{
    BIndex, Edit, EditError, EntryIndex, MAX_VALUE, UpdateError, UpdateField, UpdateParts,
};
pub use crate::what_if::explanation::{Contribution, Explanation, explain};

/// Matrix analysis: symmetry, diagonal dominance, definiteness, and which methods will converge.
pub mod analysis {
    pub use crate::analysis::{
        Analysis, Asymmetry, Bandwidth, Components, Definiteness, Diagonal, Dominance,
        DominanceKind, Entry, HMatrixProof, Signs, StructuralRank, Structure, Suitability,
        Symmetry, Verdict, Violation,
    };
}

/// Computes single entries of `x`, with error bounds, by local push and random walks.
pub mod entries {
    pub use crate::entries::{
        AccuracyTarget, BoundKind, Deadline, EntryMethod, EntryOptions, EntryOutcome,
        EntryQueryError, EntryResult, EntrySetup, EntrySolveError, EntrySolver,
    };
    pub use crate::entries::{Estimates, LiveEntrySolver, PushWorkspace};
}

/// The random number helpers that [`gallery`](crate::gallery) uses. A given seed produces the same
/// numbers in every release.
pub mod random {
    pub use crate::sparse::random::{uniform, uniform_index, uniform_signed, uniform_vector};
}
