//! Simulated memory corruption, as caused by faulty hardware or a stray write. The simulator
//! injects these faults to check that the solver detects them; they are never injected in
//! production.

/// A silent corruption of one stored value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MemoryFault {
    pub target: FaultTarget,
    /// The affected row, taken modulo n.
    pub row: usize,
    /// The amount added to the value.
    pub delta: f64,
}

/// The value in a row that a [`MemoryFault`] corrupts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    /// The row's entry of `x`.
    Solution,
    /// The row's first stored entry of `A`. Only the row-wise copy is altered, not a column-wise
    /// copy.
    Matrix,
    /// The row's entry of `b`, as if an accepted update had been lost.
    Rhs,
}
