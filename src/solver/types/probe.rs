//! Row probes: recompute the residual of one row from only that row, `b` and `x`, independently of
//! any tracked state.

/// The result of recomputing the residual of row `i = row`. `aᵢ` denotes that row of `A`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RowProbe {
    /// The zero-based index of the checked row.
    pub row: usize,
    /// The recomputed residual `bᵢ − aᵢ·x`.
    pub residual: f64,
    /// `|bᵢ| + Σⱼ |aᵢⱼ xⱼ|`, the scale of the rounding error in `residual`.
    pub magnitude: f64,
    /// `|bᵢ|`. Together with `norm`, which is `‖aᵢ‖₁`, it determines the largest residual at which
    /// the row counts as converged.
    pub b: f64,
    /// `‖aᵢ‖₁`, the sum of the absolute values in the row.
    pub norm: f64,
    /// Number of stored entries in the checked row of `A`.
    pub entries: usize,
    /// Whether the residual that the solver maintains incrementally for this row agrees with
    /// `residual` up to rounding. True if it maintains none.
    pub is_tracked: bool,
    /// Whether the row matches the initial system plus all accepted updates. True if this is not
    /// checked.
    pub is_intact: bool,
}

impl RowProbe {
    /// Returns a bound on the rounding error in the computed residual of a sampled row.
    pub fn rounding_bound(&self) -> f64 {
        (self.entries as f64 + 2.0) * f64::EPSILON * self.magnitude
    }
}

/// Recomputes the residual of one row, given its right-hand side and the pairs `(aᵢⱼ, xⱼ)`. Sets
/// `is_tracked` and `is_intact` to true without checking them.
pub(crate) fn probe_row(
    row: usize,
    b: f64,
    products: impl Iterator<Item = (f64, f64)>,
) -> RowProbe {
    let mut residual = b;
    let mut magnitude = b.abs();
    let mut norm = 0.0;
    let mut entries = 0;
    for (value, x) in products {
        let product = value * x;
        residual -= product;
        magnitude += product.abs();
        norm += value.abs();
        entries += 1;
    }
    let b = b.abs();
    RowProbe { row, residual, magnitude, b, norm, entries, is_tracked: true, is_intact: true }
}
