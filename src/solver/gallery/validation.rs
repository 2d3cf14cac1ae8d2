//! Range checks for the parameters of generated systems.

use super::MAX_ENTRIES;

/// The error for an out-of-range parameter of a test-system generator, such as a grid size.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{kind}: `{parameter}` must be {expected}, found {found}")]
pub struct GalleryError {
    /// The kind of system that was to be generated.
    pub kind: &'static str,
    /// The name of the invalid parameter, such as `side`.
    pub parameter: &'static str,
    /// A description of the valid values.
    pub expected: String,
    /// The value that was given, as text.
    pub found: String,
}

pub(super) fn grid_cells(
    kind: &'static str,
    side: usize,
    dimensions: u32,
) -> Result<usize, GalleryError> {
    let entries_per_cell = 2 * dimensions as usize + 1;
    let cells =
        side.checked_pow(dimensions).filter(|cells| *cells <= MAX_ENTRIES / entries_per_cell);
    match cells {
        Some(cells) if cells > 0 => Ok(cells),
        _ => {
            let max_cells = (MAX_ENTRIES / entries_per_cell) as f64;
            let max_side = max_cells.powf(1.0 / f64::from(dimensions)).floor();
            let expected = format!("from 1 to {max_side}");
            Err(GalleryError { kind, parameter: "side", expected, found: side.to_string() })
        }
    }
}

pub(super) fn check_integer_range(
    kind: &'static str,
    parameter: &'static str,
    found: usize,
    min: usize,
    max: usize,
) -> Result<(), GalleryError> {
    if (min..=max).contains(&found) {
        return Ok(());
    }
    let expected = match max {
        usize::MAX => format!("at least {min}"),
        _ => format!("from {min} to {max}"),
    };
    Err(GalleryError { kind, parameter, expected, found: found.to_string() })
}

pub(super) fn check_range(
    kind: &'static str,
    parameter: &'static str,
    found: f64,
    min: f64,
    max: f64,
) -> Result<(), GalleryError> {
    if (min..=max).contains(&found) {
        return Ok(());
    }
    let expected = format!("from {min} to {max}");
    Err(GalleryError { kind, parameter, expected, found: found.to_string() })
}
