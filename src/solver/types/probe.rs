//! A look at one row of a system that depends on nothing but the row, `b` and `x`.

/// What a row shows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RowProbe {
    pub row: usize,
    /// `bᵢ − aᵢ·x`, worked out now.
    pub residual: f64,
    /// `|bᵢ| + Σⱼ |aᵢⱼ xⱼ|`, in which the residual may have been rounded.
    pub magnitude: f64,
    /// `|bᵢ|` and `‖aᵢ‖₁`, by which the row is judged.
    pub rhs: f64,
    pub norm: f64,
    /// Products that were summed up.
    pub entries: usize,
    /// Whether the residual that is kept of the row, where one is, is this one up to rounding.
    pub is_tracked: bool,
    /// Whether the row, where this is followed, holds what was opened with and accepted.
    pub is_intact: bool,
}

/// Looks at row `row` with right-hand side `rhs`, given its values, each with the entry of `x` that it
/// meets.
pub(crate) fn probe_row(
    row: usize,
    rhs: f64,
    products: impl Iterator<Item = (f64, f64)>,
) -> RowProbe {
    let (mut residual, mut magnitude, mut norm, mut entries) = (rhs, rhs.abs(), 0.0, 0);
    for (value, x) in products {
        let product = value * x;
        residual -= product;
        magnitude += product.abs();
        norm += value.abs();
        entries += 1;
    }
    let rhs = rhs.abs();
    RowProbe { row, residual, magnitude, rhs, norm, entries, is_tracked: true, is_intact: true }
}
