//! The cache through which the drop-ins factorize and solve.

use std::sync::Arc;

use numpy::Element;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{Cached, Complex64, FactorCost, FactorizationOptions, Refine, Reuse, Scalar};

use super::cholesky::{self, Cholesky};
use super::shared_cache::{CURRENT_CACHE, SharedCache};
use super::{Factorization, Typed, is_complex, parse_refine, solve_into_new, triangle};
use crate::memory::Reserve;
use crate::{arrays, call, options};

/// A result, the name of how it was obtained, and whether the matrix is nearly singular.
type Described<T> = (T, &'static str, bool);

/// The work of a factorization, and of a solve with it.
type Cost = (f64, f64);

/// What a solve does if the factor does not fit in memory.
#[derive(Clone, Copy)]
enum Shortage {
    Iterate,
    Decline,
}

/// The factors and analyses that the drop-ins remember.
#[pyclass(frozen, module = "weir._native")]
pub struct Cache {
    pub(super) shared: Arc<SharedCache>,
}

#[pymethods]
impl Cache {
    #[new]
    fn new(max_bytes: u64) -> Self {
        Self { shared: SharedCache::new(max_bytes) }
    }

    /// Makes this the cache of the handlers for XLA.
    fn make_current(&self) {
        *CURRENT_CACHE.lock() = Arc::downgrade(&self.shared);
    }

    fn set_max_bytes(&self, max_bytes: u64) {
        self.shared.set_max_bytes(max_bytes);
    }

    fn memory_bytes(&self) -> u64 {
        self.shared.factors.memory_bytes()
    }

    fn factorize(
        &self,
        a: &Bound<'_, PyAny>,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<Described<Factorization>> {
        if is_complex(a)? {
            self.factorize_as(a, options, Typed::Complex)
        } else {
            self.factorize_as(a, options, Typed::Real)
        }
    }

    /// Computes the Cholesky factor of the real `a`. `ordering` is "auto", "natural" or a permutation.
    fn cholesky(
        &self,
        a: &Bound<'_, PyAny>,
        ordering: &Bound<'_, PyAny>,
        lower: Option<bool>,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<Described<Cholesky>> {
        let order = cholesky::elimination_order(ordering)?;
        let options = self.options::<f64>(a, options)?;
        let cached = arrays::with_matrix::<f64, _>(a, |matrix| {
            let matrix = match lower {
                Some(lower) => matrix.symmetric_from(triangle(lower)),
                None => matrix,
            };
            call::run(a.py(), |cancel| {
                self.shared.factors.cholesky(matrix, &order, options, cancel)
            })
        })?;
        Ok((Cholesky(cached.value), reuse_name(cached.reuse), cached.is_nearly_singular))
    }

    /// Factorizes `a` unless that would take more than `max_work`, and returns the cost too.
    fn factorize_within(
        &self,
        a: &Bound<'_, PyAny>,
        max_work: f64,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<(Option<Described<Factorization>>, Cost)> {
        if is_complex(a)? {
            self.factorize_within_as(a, max_work, options, Typed::Complex)
        } else {
            self.factorize_within_as(a, max_work, options, Typed::Real)
        }
    }

    /// Solves for the columns that `b` holds one after another. It has the type of the values of `a`.
    /// Returns `None` if the factor does not fit in memory and `needs_room` is set.
    fn solve<'py>(
        &self,
        a: &Bound<'py, PyAny>,
        b: &Bound<'py, PyAny>,
        refine: &str,
        options: &Bound<'py, PyDict>,
        needs_room: bool,
    ) -> PyResult<Option<Described<Bound<'py, PyAny>>>> {
        let shortage = if needs_room { Shortage::Decline } else { Shortage::Iterate };
        if is_complex(a)? {
            self.solve_as::<Complex64>(a, b, parse_refine(refine)?, shortage, options)
        } else {
            self.solve_as::<f64>(a, b, parse_refine(refine)?, shortage, options)
        }
    }
}

impl Cache {
    /// Returns the options for `a`, and shrinks the cache if memory is scarce.
    pub(super) fn options<T>(
        &self,
        a: &Bound<'_, PyAny>,
        given: &Bound<'_, PyDict>,
    ) -> PyResult<FactorizationOptions> {
        let size = arrays::size::<T>(a)?;
        self.shared.fit_to_free_memory(size);

        let options = options::from_dict(given, size, Reserve::DROP_IN)?;
        let tries_natural_order = given.contains("tries_natural_order")?;
        Ok(FactorizationOptions { tries_natural_order, ..FactorizationOptions::from(&options) })
    }

    fn factorize_as<T: Scalar + Element>(
        &self,
        a: &Bound<'_, PyAny>,
        options: &Bound<'_, PyDict>,
        wrap: fn(weir_solver::Factorization<T>) -> Typed,
    ) -> PyResult<Described<Factorization>> {
        let options = self.options::<T>(a, options)?;
        let cached = arrays::with_matrix::<T, _>(a, |matrix| {
            call::run(a.py(), |cancel| self.shared.factors.factorize(matrix, options, cancel))
        })?;
        Ok(describe(cached, wrap))
    }

    fn factorize_within_as<T: Scalar + Element>(
        &self,
        a: &Bound<'_, PyAny>,
        max_work: f64,
        options: &Bound<'_, PyDict>,
        wrap: fn(weir_solver::Factorization<T>) -> Typed,
    ) -> PyResult<(Option<Described<Factorization>>, Cost)> {
        let options = self.options::<T>(a, options)?;
        let budgeted = arrays::with_matrix::<T, _>(a, |matrix| {
            call::run(a.py(), |cancel| {
                self.shared.factors.factorize_within(matrix, max_work, options, cancel)
            })
        })?;
        let FactorCost { setup, solve } = budgeted.cost;
        Ok((budgeted.factorization.map(|cached| describe(cached, wrap)), (setup, solve)))
    }

    fn solve_as<'py, T: Scalar + Element>(
        &self,
        a: &Bound<'py, PyAny>,
        b: &Bound<'py, PyAny>,
        refine: Refine,
        shortage: Shortage,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Option<Described<Bound<'py, PyAny>>>> {
        let options = self.options::<T>(a, options)?;
        let (x, cached) = arrays::with_matrix::<T, _>(a, |matrix| {
            solve_into_new(b, |b, x, cancel| match shortage {
                Shortage::Iterate => {
                    self.shared.factors.solve(matrix, b, x, refine, options, cancel).map(Some)
                }
                Shortage::Decline => {
                    self.shared.factors.solve_if_factor_fits(matrix, b, x, refine, options, cancel)
                }
            })
        })?;
        Ok(cached.map(|cached| {
            (x, method_name(cached.reuse, cached.value.is_iterative), cached.is_nearly_singular)
        }))
    }
}

fn describe<T>(
    cached: Cached<weir_solver::Factorization<T>>,
    wrap: fn(weir_solver::Factorization<T>) -> Typed,
) -> Described<Factorization> {
    let method = method_name(cached.reuse, cached.value.is_iterative());
    (Factorization(wrap(cached.value)), method, cached.is_nearly_singular)
}

fn method_name(reuse: Reuse, is_iterative: bool) -> &'static str {
    if is_iterative { "iterated" } else { reuse_name(reuse) }
}

fn reuse_name(reuse: Reuse) -> &'static str {
    match reuse {
        Reuse::Nothing => "factorized",
        Reuse::Analysis => "refactorized",
        Reuse::Update => "updated",
        Reuse::Factor => "reused",
    }
}
