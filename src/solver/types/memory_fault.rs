//! Simulated memory corruption, as caused by faulty hardware or a stray write. The simulator
//! injects these faults to check that the solver detects them; they are never injected in
//! production.

/// A simulated memory error that silently adds an amount to one stored value of `x`, `A` or `b`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MemoryFault {
    /// Whether the corrupted value belongs to `x`, `A` or `b`.
    pub target: FaultTarget,
    /// The row of the system in which a value is corrupted, taken modulo the number of unknowns.
    pub row: usize,
    /// The amount that the simulated memory error adds to the stored value of `x`, `A` or `b`.
    pub delta: f64,
}

/// Whether a simulated [`MemoryFault`] corrupts a value of `x`, `A` or `b`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    /// The simulated memory error corrupts the chosen row's entry of `x`.
    Solution,
    /// The simulated memory error corrupts the chosen row's first stored entry of `A`. Only the
    /// row-wise copy is altered, not a column-wise copy.
    Matrix,
    /// The simulated memory error corrupts the chosen row's entry of `b`, as if an accepted update
    /// had been lost.
    B,
}
