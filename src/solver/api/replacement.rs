//! Replacing all of `A` or `b`: finds what has changed, and the cheapest way to apply it.

use std::borrow::Cow;

use crate::driver::{Driver, count_changes};
use crate::sparse::csr::{CsrMatrix, Rows};
use crate::sparse::kernel;
use crate::types::update::{Change, MAX_VALUE, Update};

/// The solver starts again if the new entries exceed this fraction of the stored ones.
const MAX_NEW_FRACTION: f64 = 0.25;
/// Entries that `A` has lost stay stored, and cause fill. A solver with a factor therefore starts
/// again after this fraction already, or once its factorization has become this much more expensive.
const MAX_NEW_FRACTION_WITH_FACTOR: f64 = 1.0 / 16.0;
const MAX_WORK_GROWTH: f64 = 1.5;

/// How a live system gets to a new `A` and `b` of the same order.
pub(crate) enum Replacement<'a> {
    Edits(Update),
    /// Overwrite `b`, and the values of `A` on its stored pattern unless they are unchanged.
    Bulk(Option<Cow<'a, [f64]>>),
    /// The pattern of `A` is too different.
    Restart,
}

impl<'a> Replacement<'a> {
    /// Compares the current system of `driver` with `a` and `b`. Also returns the number of entries
    /// that differ. O(nnz + n), or O(n) without `a`.
    pub(crate) fn new(
        driver: &mut Driver,
        a: Option<&'a CsrMatrix>,
        b: Option<&[f64]>,
    ) -> (Self, usize) {
        let b = b.unwrap_or_default();
        let mut update = Update::new();
        let rows = count_changes(driver.b(), b);

        if a.is_some() {
            driver.merged();
        }
        let growth = a.and_then(|_| driver.factor_growth());
        let stored = driver.compressed_rows();
        let nonzeros = driver.nonzeros();
        let values =
            a.map(|a| onto_pattern(Rows::from_matrix(a), stored, &mut update)).unwrap_or_default();
        let new_entries = update.len();
        let entries = count_changes(stored.values(), &values);
        let count = new_entries + entries + rows;

        let max_new_fraction = match growth {
            None => MAX_NEW_FRACTION,
            Some(growth) if growth > MAX_WORK_GROWTH => 0.0,
            Some(_) => MAX_NEW_FRACTION_WITH_FACTOR,
        };
        if new_entries as f64 > max_new_fraction * nonzeros as f64
            || new_entries > driver.max_entries().saturating_sub(nonzeros)
        {
            return (Self::Restart, count);
        }

        // As edits, values that are out of range get their error.
        let is_valid = |values: &[f64]| kernel::max_abs(values) <= MAX_VALUE;
        if driver.is_bulk(entries + rows) && new_entries == 0 && is_valid(&values) && is_valid(b) {
            return (Self::Bulk((entries > 0).then_some(values)), count);
        }

        for slot in changes(stored.values(), &values).take(entries) {
            let row = stored.pointers().partition_point(|&start| start as usize <= slot) - 1;
            update.edit_entry(
                row,
                stored.indices()[slot] as usize,
                Change::Set(values[slot]),
                None,
            );
        }
        for row in changes(driver.b(), b).take(rows) {
            update.edit_b(row, Change::Set(b[row]), None);
        }
        (Self::Edits(update), count)
    }
}

fn changes<'a>(old: &'a [f64], new: &'a [f64]) -> impl Iterator<Item = usize> + 'a {
    old.iter().zip(new).enumerate().filter(|(_, (old, new))| old != new).map(|(index, _)| index)
}

/// Returns the values of `a` at the entries of `stored`, and adds its other nonzeros to `outside`.
fn onto_pattern<'a>(a: Rows<'a>, stored: Rows, outside: &mut Update) -> Cow<'a, [f64]> {
    if (a.pointers(), a.indices()) == (stored.pointers(), stored.indices()) {
        return a.values().into();
    }
    let mut values = vec![0.0; stored.values().len()];
    for row in 0..a.count() {
        for (col, value) in a.entries(row).filter(|(_, value)| *value != 0.0) {
            match stored.cols(row).binary_search(&col) {
                Ok(index) => values[stored.pointers()[row] as usize + index] = value,
                Err(_) => {
                    outside.edit_entry(row, col as usize, Change::Set(value), None);
                }
            }
        }
    }
    values.into()
}
