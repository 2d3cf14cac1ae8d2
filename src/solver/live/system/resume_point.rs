//! The position at which relaxation resumes after it ran out of budget.

/// What relaxation was about when its budget was used up: good until something else moves the residual.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ResumePoint {
    Push(PushCursor),
    /// There was not enough left for a sweep and its measurement.
    Sweeps,
}

/// A run of push.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushCursor {
    /// Its round goes on here, so many rows after it began.
    pub row: usize,
    pub relaxed_rows: usize,
    /// Above this a residual is out of hand.
    pub divergence_limit: f64,
    /// At least any residual that there is.
    pub residual_bound: f64,
}
