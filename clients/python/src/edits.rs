//! Edits of single entries of `A` or `b`.

use weir_solver::{Change, Update};

/// Values for entries of `A` or, without `cols`, of `b`. All indices are in range, and may repeat.
pub(crate) struct Edits {
    pub rows: Vec<usize>,
    pub cols: Option<Vec<usize>>,
    pub values: Vec<f64>,
}

impl Edits {
    /// Returns an update that adds the values. Those for the same entry of `A` are summed first, as
    /// the client of a server does.
    pub(crate) fn to_additions(&self) -> Update {
        let Some(cols) = &self.cols else { return self.to_update(Change::Add) };
        let positions =
            self.rows.iter().zip(cols).map(|(&row, &col)| (row as u64) << 32 | col as u64);
        let mut terms: Vec<_> = positions.zip(self.values.iter().copied()).collect();
        terms.sort_by_key(|&(position, _)| position);
        let mut update = Update::new();
        for group in terms.chunk_by(|one, next| one.0 == next.0) {
            let row = (group[0].0 >> 32) as usize;
            let col = group[0].0 as u32 as usize;
            update.add_entry(row, col, group.iter().map(|(_, value)| value).sum());
        }
        update
    }

    pub(crate) fn to_update(&self, change: fn(f64) -> Change) -> Update {
        let mut update = Update::new();
        for (k, (&row, &value)) in self.rows.iter().zip(&self.values).enumerate() {
            match &self.cols {
                Some(cols) => update.edit_entry(row, cols[k], change(value), None),
                None => update.edit_b(row, change(value), None),
            };
        }
        update
    }
}
