//! Edits of single entries, and the rounding errors that additions accumulate in `A`.

use std::collections::BTreeMap;

use weir_solver::{Change, Error, Solver, Update};

/// Relative rounding error assumed for a value that is a sum of a few terms, as a diagonal entry
/// often is.
const ROUNDING: f64 = 8.0 * f64::EPSILON;

/// Values for entries of `A` or, without `cols`, of `b`. All indices are in range, and may repeat.
pub struct Edits {
    pub rows: Vec<usize>,
    pub cols: Option<Vec<usize>>,
    pub values: Vec<f64>,
}

impl Edits {
    fn to_update(&self, change: fn(f64) -> Change) -> Update {
        let mut update = Update::new();
        for (k, (&row, &value)) in self.rows.iter().zip(&self.values).enumerate() {
            match &self.cols {
                Some(cols) => update.edit_entry(row, cols[k], change(value), None),
                None => update.edit_rhs(row, change(value), None),
            }
        }
        update
    }
}

/// Applies edits so that an entry of `A` that cancels to within its rounding error becomes exactly
/// 0. Otherwise, removing all lines of a bus would leave it attached by a residue.
#[derive(Default)]
pub struct Editor {
    /// The estimated rounding error of each nonzero entry of `A` whose last edit was an addition.
    rounding: BTreeMap<(usize, usize), f64>,
}

impl Editor {
    pub fn add(&mut self, solver: &mut Solver, edits: &Edits) -> Result<(), Error> {
        let Some(cols) = &edits.cols else {
            return solver.apply(&edits.to_update(Change::Add)).map(drop);
        };
        let positions = edits.rows.iter().copied().zip(cols.iter().copied());
        let mut terms: Vec<_> = positions.zip(edits.values.iter().copied()).collect();
        terms.sort_by_key(|&(position, _)| position);
        let (mut update, mut errors) = (Update::new(), vec![]);
        for group in terms.chunk_by(|one, next| one.0 == next.0) {
            let position @ (row, col) = group[0].0;
            let before = solver.matrix_entry(row, col);
            let after = before + group.iter().map(|(_, value)| value).sum::<f64>();
            // Rounding errors accumulate like a random walk.
            let earlier = self.rounding.get(&position).copied().unwrap_or(0.0);
            let error = earlier.hypot(ROUNDING * before.abs().max(after.abs()));
            let cancels = after.is_finite() && after.abs() <= error;
            update.edit_entry(row, col, Change::Set(if cancels { 0.0 } else { after }), None);
            errors.push((position, (!cancels).then_some(error)));
        }
        solver.apply(&update)?;
        for (position, error) in errors {
            match error {
                Some(error) => self.rounding.insert(position, error),
                None => self.rounding.remove(&position),
            };
        }
        Ok(())
    }

    pub fn set(&mut self, solver: &mut Solver, edits: &Edits) -> Result<(), Error> {
        solver.apply(&edits.to_update(Change::Set))?;
        for (&row, &col) in edits.rows.iter().zip(edits.cols.iter().flatten()) {
            self.rounding.remove(&(row, col));
        }
        Ok(())
    }

    /// Records that all of `A` was assigned, so that its values are exact.
    pub fn clear(&mut self) {
        self.rounding.clear();
    }
}
