//! What a server needs beyond the everyday API.

mod change_tracker;
mod solver_ext;

pub use change_tracker::{ChangeTracker, Changes, XPartialMax};
pub use solver_ext::SolverExt;

pub use crate::bounds::replica::{Replica, ResidualBounds};
pub use crate::cold::{Engine, OtherMethods, Selection};
pub use crate::error::Diagnosis;
pub use crate::live::engine::LiveInquiry;
pub use crate::live::engine::{LiveEngine, SetUp, SetUpJob, SolvedAnew};
pub use crate::live::report::{
    EngineName, LiveEnd, LiveRefusal, LiveStop, LiveWork, Offer, Settlement,
};
pub use crate::live::solve::{Accepted, Drain, Next, StepReport};
pub use crate::live::system::LiveSystem;
pub use crate::phase::Mode;
pub use crate::sparse::assembly::{assemble, matrix_faults};
pub use crate::sparse::system::{LinearSystem, MatrixArrays, Rows, SystemFault, SystemMember};
pub use crate::sparse::{draws, solved};
pub use crate::types::correction::{Corrected, Correction, Remedies};
pub use crate::types::memory_fault::{FaultPlace, MemoryFault};
pub use crate::types::options::OptionFault;
pub use crate::types::outcome::{
    MethodSwitch, Outcome, Preparation, Progress, Refusal, Step, StopReason, Work,
};
pub use crate::types::probe::Probed;
pub use crate::types::timer::Timer;
pub use crate::types::update::{DeltaFault, DeltaMember, Edit, EditFault, VALUE_MAX};
pub use crate::{analysis, entries};
