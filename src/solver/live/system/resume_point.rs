//! The position at which relaxation resumes after it ran out of budget.

/// What relaxation was doing when its budget ran out. Valid until something else changes the
/// residual.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ResumePoint {
    Push(PushCursor),
    /// The budget was too small for a sweep and its measurement.
    Sweeps,
}

/// The state of an interrupted push.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushCursor {
    /// The row at which the round resumes, and the number of rows that it has relaxed so far.
    pub row: usize,
    pub relaxed_rows: usize,
    /// The magnitude above which a row's residual is considered diverging.
    pub divergence_limit: f64,
    /// An upper bound on every `|rᵢ|`.
    pub residual_bound: f64,
}
