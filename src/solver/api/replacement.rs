//! Replacing all of `A` or `b`: finds what has changed, and the cheapest way to apply it.

use std::borrow::Cow;

use super::Solver;
use crate::driver::{Driver, count_changes};
use crate::error::{Diagnosis, Error};
use crate::network::{Network, RoundingErrors, check_length, matrix_edit_error};
use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows, b_errors};
use crate::sparse::input::Matrix;
use crate::sparse::kernel;
use crate::types::network::NetworkField;
use crate::types::update::{Change, MAX_VALUE, Update};

/// The solver starts again if the new entries exceed this fraction of the stored ones.
const MAX_NEW_FRACTION: f64 = 0.25;
/// Entries that `A` has lost stay stored, and cause fill. A solver with a factor therefore starts
/// again after this fraction already, or once its factorization has become this much more expensive.
const MAX_NEW_FRACTION_WITH_FACTOR: f64 = 1.0 / 16.0;
const MAX_WORK_GROWTH: f64 = 1.5;

impl Solver {
    /// Replaces `A`, `b` or both atomically, and returns the new [`version`](Self::version).
    ///
    /// It compares them with the current system, in O(nnz + n). A few changes are applied as an
    /// [`Update`], and many are written in bulk, which suits time steps and Newton iterations. If
    /// n or much of the sparsity pattern changes, the solver starts again from the current `x`.
    ///
    /// If edges define the system, `b` is the injection and `a` is rejected. With labels or
    /// outputs, n cannot change. Inputs apply to the new values, as they did to the old ones.
    ///
    /// # Errors
    /// Fails if `a` or `b` is invalid, their sizes differ, or a value exceeds 1e100. The system is
    /// then unchanged.
    pub fn replace(&mut self, a: Option<Matrix>, b: Option<&[f64]>) -> Result<u64, Error> {
        self.replace_and_count(a, b).map(|_| self.version())
    }

    /// Works like [`replace`](Self::replace), but returns how many entries of `A` and `b` differed.
    /// If n changes, all entries count.
    ///
    /// # Errors
    /// Same as [`replace`](Self::replace).
    pub fn replace_and_count(
        &mut self,
        a: Option<Matrix>,
        b: Option<&[f64]>,
    ) -> Result<usize, Error> {
        let a = a.map(Matrix::into_csr).transpose().map_err(Diagnosis::System)?;
        let order = a.as_ref().map_or(self.order(), CsrMatrix::rows);
        self.check_replacement(order, a.as_ref(), b)?;

        if let Some(update) = self.own_b_edits(b).filter(|_| a.is_none()) {
            self.apply(&update)?;
            return Ok(update.len());
        }
        match a {
            Some(a) if self.network().is_some_and(Network::has_inputs) => {
                self.replace_own_values(a, b)
            }
            a => self.replace_values(a, b),
        }
    }

    /// Replaces the own values of a system that has inputs, but no edges.
    fn replace_own_values(&mut self, a: CsrMatrix, b: Option<&[f64]>) -> Result<usize, Error> {
        let mut network = self.network.clone().expect("the system has inputs");
        let b = b.map_or_else(|| network.own_b(self.b()).into_owned(), <[f64]>::to_vec);
        let own = LinearSystem::new(a, b).map_err(Diagnosis::System)?;
        let (a, b) = network.include_inputs(own)?.into_parts();

        // With its network, the solver would take the edits for own values again.
        let old = self.network.take();
        let result = self.replace_values(Some(a), Some(&b));
        self.network = if result.is_ok() { Some(network) } else { old };
        result
    }

    /// Replaces the values that the driver has.
    fn replace_values(&mut self, a: Option<CsrMatrix>, b: Option<&[f64]>) -> Result<usize, Error> {
        let order = a.as_ref().map_or(self.order(), CsrMatrix::rows);
        if a.is_some() {
            self.rounding = RoundingErrors::default();
        }
        let mut count = a.as_ref().map_or(0, CsrMatrix::nnz) + order;
        if order == self.order() {
            let (replacement, changed) = Replacement::new(self.live_driver()?, a.as_ref(), b);
            count = changed;
            match replacement {
                Replacement::Edits(update) => return self.apply(&update).map(|_| count),
                Replacement::Bulk(values) => {
                    if values.is_some() {
                        self.matrix_changed();
                    }
                    self.driver.overwrite(values.as_deref(), b);
                    return Ok(count);
                }
                Replacement::Restart => {}
            }
        }

        let a = a.expect("only a new matrix changes the order or the pattern");
        self.restart_with(a, b)?;
        Ok(count)
    }

    /// Checks that a new `a` and `b` with `order` unknowns fit each other and the network.
    fn check_replacement(
        &self,
        order: usize,
        a: Option<&CsrMatrix>,
        b: Option<&[f64]>,
    ) -> Result<(), Error> {
        if let Some(network) = self.network() {
            if network.has_edges() && a.is_some() {
                return Err(matrix_edit_error().into());
            }
            check_length(NetworkField::Labels, network.order(), order)?;
        }

        if b.is_some() || order != self.order() {
            let errors = b_errors(order, b.unwrap_or(self.b()));
            if !errors.is_empty() {
                return Err(Diagnosis::System(errors).into());
            }
        }

        if let Some(network) = self.network().filter(|network| network.has_vacancies()) {
            if let Some(b) = b {
                network.check_vacant_b(b)?;
            }
            if let Some(a) = a {
                network.check_vacant_entries(a)?;
            }
        }
        Ok(())
    }

    /// Returns the update that makes `b` the own values, or `None` if the system has neither edges nor inputs.
    fn own_b_edits(&self, b: Option<&[f64]>) -> Option<Update> {
        let network = self.network()?;
        let own = network.b().or_else(|| network.has_inputs().then(|| network.own_b(self.b())))?;

        let mut update = Update::new();
        for (row, &value) in b.unwrap_or_default().iter().enumerate() {
            if value != own[row] && network.potential(row as u32).is_none() {
                update.set_b(row, value);
            }
        }
        Some(update)
    }

    /// Replaces the driver by one for `a` and `b`, which starts from the current `x`.
    fn restart_with(&mut self, a: CsrMatrix, b: Option<&[f64]>) -> Result<(), Error> {
        let b = b.unwrap_or(self.b()).to_vec();
        let system = LinearSystem::new(a, b).map_err(Diagnosis::System)?;
        let options = self.options().clone();

        let mut driver = self.succeed(system, options)?.driver;
        driver.set_cancel_token(self.driver.cancel_token().clone());
        self.matrix_changed();
        self.driver = driver;
        Ok(())
    }
}

/// How a live system gets to a new `A` and `b` of the same order.
enum Replacement<'a> {
    Edits(Update),
    /// Overwrite `b`, and the values of `A` on its stored pattern unless they are unchanged.
    Bulk(Option<Cow<'a, [f64]>>),
    /// The pattern of `A` is too different.
    Restart,
}

impl<'a> Replacement<'a> {
    /// Compares the current system of `driver` with `a` and `b`. Also returns the number of entries
    /// that differ. O(nnz + n), or O(n) without `a`.
    fn new(driver: &mut Driver, a: Option<&'a CsrMatrix>, b: Option<&[f64]>) -> (Self, usize) {
        let b = b.unwrap_or_default();
        let mut update = Update::new();
        let changed_rows = count_changes(driver.b(), b);

        if a.is_some() {
            driver.merged();
        }
        let growth = a.and_then(|_| driver.factor_growth());
        let stored = driver.compressed_rows();
        let nonzeros = driver.nonzeros();
        let values =
            a.map(|a| onto_pattern(Rows::from_matrix(a), stored, &mut update)).unwrap_or_default();
        let new_entries = update.len();
        let changed_entries = count_changes(stored.values(), &values);
        let count = new_entries + changed_entries + changed_rows;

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
        if driver.is_bulk(changed_entries + changed_rows)
            && new_entries == 0
            && is_valid(&values)
            && is_valid(b)
        {
            return (Self::Bulk((changed_entries > 0).then_some(values)), count);
        }

        for slot in changes(stored.values(), &values).take(changed_entries) {
            let row = stored.pointers().partition_point(|&start| start as usize <= slot) - 1;
            update.edit_entry(
                row,
                stored.indices()[slot] as usize,
                Change::Set(values[slot]),
                None,
            );
        }
        for row in changes(driver.b(), b).take(changed_rows) {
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
