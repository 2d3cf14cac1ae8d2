//! The position at which relaxation resumes after it ran out of budget.

/// What relaxation was doing when its budget ran out. Valid until something else changes the
/// residual.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ResumePoint {
    Push(PushCursor),
    /// Relaxation resumes with Gauss-Seidel sweeps, because its work limit was too small for one
    /// sweep and the residual measurement after it.
    Sweeps,
}

/// Where row-by-row relaxation (push) stopped at its work limit, with the residual bounds that it
/// needs to resume there.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushCursor {
    /// The row at which interrupted relaxation resumes its pass over the active rows, and the
    /// number of rows relaxed in that pass so far.
    pub row: usize,
    pub relaxed_rows: usize,
    /// The magnitude above which a row's residual is considered diverging.
    pub divergence_limit: f64,
    /// An upper bound on every `|rᵢ|`.
    pub residual_bound: f64,
}
