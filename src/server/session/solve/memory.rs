//! A solve's reservations of memory, for the steps of its solver and for what updates add to it.
//!
//! If a reservation fails, the quantum ends with a [`MemoryDemand`]. The session sends that to the
//! directory, and runs the solve again once the directory has made room or denied it.

use std::cell::Cell;
use std::sync::Weak;

use weir_policy::admission::Overload;
use weir_policy::session_memory::{MemoryAccount, MemoryDemand, MemoryDenial};
use weir_policy::session_size::{Claim, SessionSize, SizeLimits};
use weir_solver::advanced::{Mode, SolverExt};

use crate::solve::Solve;

/// A session may always grow by this much from the smallest size that it has had. The margins of
/// the limits absorb that, so a small session keeps working on a node that others have filled.
pub(super) const UNCONDITIONAL_BYTES: u64 = 64 << 10;

/// The memory of the solver's copies of `A` for updates, for each of its entries and rows.
const PREPARED_BYTES_PER_ENTRY: u64 = 30;

/// A system is prepared for updates only up to this many entries and rows. The first solution of a larger one
/// should not wait.
const MAX_PREPARED_ENTRIES: u64 = 200_000;

/// The size of a solve's data, and the state of its reservations.
pub(super) struct MemoryBudget {
    pub limits: SizeLimits,
    account: Weak<MemoryAccount>,
    /// The size at the last measurement, plus what has been reserved since.
    size: SessionSize,
    /// The least `memory_bytes` of any measurement.
    smallest_bytes: u64,
    /// The part of the account that is held for the session, but that it does not use.
    spare_bytes: Cell<u64>,
    demand: Option<MemoryDemand>,
    /// The reason why the directory has denied the memory for the next update.
    denial: Option<Overload>,
    /// Whether the solver's memory limit has been lowered for lack of memory.
    is_solver_constrained: bool,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            limits: SizeLimits::UNLIMITED,
            account: Weak::new(),
            size: SessionSize::default(),
            smallest_bytes: u64::MAX,
            spare_bytes: Cell::new(0),
            demand: None,
            denial: None,
            is_solver_constrained: false,
        }
    }
}

impl MemoryBudget {
    /// Reserves memory for `growth` if that is free at once.
    pub(super) fn try_grow(&mut self, growth: SessionSize, claim: Claim) -> bool {
        let size = self.size + growth;
        let fits =
            self.limits.check(size, claim).is_ok() && self.try_add(growth.memory_bytes, claim);
        if fits {
            self.size = size;
        }
        fits
    }

    fn try_add(&self, bytes: u64, claim: Claim) -> bool {
        self.account.upgrade().is_none_or(|account| account.try_add(bytes, claim))
    }

    /// Takes the directory's reply to the demand for the next update, if that was a denial.
    pub(super) fn take_denial(&mut self) -> Option<Overload> {
        self.denial.take()
    }
}

/// Why an update cannot be applied for lack of memory.
pub(super) enum Shortage {
    /// The directory must be asked to make room first.
    Undecided,
    Refused(Overload),
}

impl Solve {
    /// Makes the solve reserve its memory in `account`, and keep to the limits of that.
    pub(crate) fn charge_to(&mut self, account: Weak<MemoryAccount>) {
        let limits = account.upgrade().map_or(SizeLimits::UNLIMITED, |account| account.limits());
        self.memory = MemoryBudget { limits, account, ..MemoryBudget::default() };
        self.measure_size();
    }

    /// Sets the session's account, which releases all reservations, and returns the charge. See
    /// [`MemoryAccount::set_with_room`].
    pub(crate) fn record_usage(&self, used_bytes: u64, working_bytes: u64) -> u64 {
        let Some(account) = self.memory.account.upgrade() else { return used_bytes };
        let bytes = account.set_with_room(used_bytes, working_bytes);
        self.memory.spare_bytes.set(bytes - used_bytes);
        bytes
    }

    pub(crate) fn size(&self) -> SessionSize {
        self.memory.size
    }

    /// Returns the size of `A`, `b`, `x` and the network.
    pub(super) fn system_size(&self) -> SessionSize {
        SessionSize::of_matrix(self.solver.order(), self.solver.nonzeros())
            + SessionSize::of_network(self.solver.network())
            + SessionSize::of_rounding_errors(self.solver.rounding_errors().memory_bytes())
    }

    /// Replaces the predicted size by the actual one. O(agents).
    pub(super) fn measure_size(&mut self) {
        self.memory.size = self.system_size()
            + SessionSize::of_keys(self.accepted.memory_bytes())
            + SessionSize::of_reports(self.reports.volume());
        self.memory.smallest_bytes = self.memory.smallest_bytes.min(self.memory.size.memory_bytes);
    }

    /// Reserves memory for `growth`. `denial` is the directory's reply to an earlier attempt.
    pub(super) fn reserve_growth(
        &mut self,
        growth: SessionSize,
        claim: Claim,
        denial: Option<Overload>,
    ) -> Result<(), Shortage> {
        if self.memory.try_grow(growth, claim) {
            return Ok(());
        }

        // The earlier updates of the quantum may have added less than they reserved.
        self.measure_size();
        let size = self.memory.size + growth;
        self.memory.limits.check(size, claim).map_err(Shortage::Refused)?;
        let is_small = size.memory_bytes <= self.memory.smallest_bytes + UNCONDITIONAL_BYTES;
        let Some(account) = self.memory.account.upgrade().filter(|_| !is_small) else {
            self.memory.size = size;
            return Ok(());
        };

        let SessionSize { checkpoint_bytes, memory_bytes, .. } = self.memory.size;
        let lasting_bytes = memory_bytes.max(self.memory_bytes() + checkpoint_bytes);
        let bytes = growth.memory_bytes;
        account.check_alone(lasting_bytes + bytes, claim).map_err(Shortage::Refused)?;
        if let Some(overload) = denial {
            return Err(Shortage::Refused(overload));
        }
        self.memory.demand = Some(MemoryDemand { bytes, claim, least_bytes: 0 });
        Err(Shortage::Undecided)
    }

    /// Reserves the `predicted_bytes` of the solver's next step, and returns whether it may run.
    pub(super) fn reserve_step(&mut self, predicted_bytes: u64) -> bool {
        if predicted_bytes == 0 {
            return true;
        }
        // A live session that exceeded the node's limit by itself could never be restored.
        let used_bytes = self.memory.account.upgrade().map_or(0, |account| account.bytes());
        let spare_bytes = self.memory.spare_bytes.get();
        let unused_bytes =
            self.memory.limits.memory_bytes.saturating_sub(used_bytes.saturating_sub(spare_bytes));
        let room_bytes = self.solver_room().min(unused_bytes);
        if predicted_bytes > room_bytes && self.solver.state().mode != Mode::Once {
            self.constrain_solver(room_bytes);
        }

        // A setup fails before it allocates more than the solver's limit, which is at least 1.
        let step_bytes = predicted_bytes.min(self.solver.options().max_memory_bytes - 1);
        let bytes = step_bytes.saturating_sub(spare_bytes);
        let is_reserved = bytes == 0 || self.memory.try_add(bytes, Claim::Essential);
        if is_reserved {
            self.memory.spare_bytes.set(spare_bytes.saturating_sub(step_bytes));
        } else {
            let demand = MemoryDemand { bytes, claim: Claim::Essential, least_bytes: bytes };
            self.memory.demand = Some(demand);
        }
        is_reserved
    }

    /// Lets the solver allocate now what its first update would, if memory is plentiful. Otherwise a thousand
    /// sessions that get their first updates together make all clients wait.
    pub(super) fn prepare_for_updates(&mut self) {
        let entries = (self.solver.order() + self.solver.nonzeros()) as u64;
        let bytes = PREPARED_BYTES_PER_ENTRY * entries;
        if entries <= MAX_PREPARED_ENTRIES && self.memory.try_add(bytes, Claim::UpperBound) {
            self.solver.prepare_for_updates();
        }
    }

    /// Reserves the memory of one more checkpoint if that is free at once.
    pub(crate) fn try_reserve_checkpoint(&self) -> bool {
        self.memory.try_add(self.memory.size.checkpoint_bytes, Claim::Data)
    }

    /// Takes the demand with which the last quantum ended, if any.
    pub(crate) fn take_demand(&mut self) -> Option<MemoryDemand> {
        self.memory.demand.take().filter(|_| !self.is_retired)
    }

    /// Makes the solve do without the memory that it has demanded: an update is rejected, and a
    /// solver chooses a method that needs less, or fails.
    pub(crate) fn deny(&mut self, demand: MemoryDemand, denial: MemoryDenial) {
        match demand.claim {
            Claim::UpperBound | Claim::Data | Claim::Key => {
                self.memory.denial = Some(denial.overload);
            }
            Claim::Essential if denial.available_bytes >= demand.least_bytes => {
                self.constrain_solver(denial.available_bytes + self.memory.spare_bytes.get());
            }
            // The directory is stopping the session.
            Claim::Essential => {}
        }
    }

    fn solver_room(&self) -> u64 {
        self.memory.limits.solver_bytes(self.memory.size, self.solver.order())
    }

    fn constrain_solver(&mut self, max_bytes: u64) {
        self.solver.limit_memory(max_bytes);
        self.memory.is_solver_constrained = true;
    }

    /// Lets a constrained solver ask for more memory again, once it has finished with less.
    pub(super) fn relax_solver(&mut self) {
        if self.memory.is_solver_constrained && self.solver.next().is_none() {
            self.raise_solver_limit();
        }
    }

    pub(super) fn raise_solver_limit(&mut self) {
        self.solver
            .raise_memory_limit(self.solver_room().min(self.requested_options.max_memory_bytes));
        self.memory.is_solver_constrained = false;
    }
}
