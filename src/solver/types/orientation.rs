//! The choice between a matrix and its transpose.

/// Whether a solve uses `A` or `Aᵀ`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Orientation {
    /// Solve `A x = b`.
    #[default]
    Normal,
    /// Solve `Aᵀ x = b`.
    Transposed,
}

impl Orientation {
    pub(crate) fn flipped(self) -> Self {
        match self {
            Self::Normal => Self::Transposed,
            Self::Transposed => Self::Normal,
        }
    }
}
