//! The solver behind `weir.solve`, `weir.live` and `weir.network`.

use std::sync::Arc;
use std::time::Instant;

use numpy::{PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use weir_solver::advanced::UpdateDocument;
use weir_solver::advanced::entries::AccuracyTarget;
use weir_solver::advanced::{Diagnosis, LinearSystem, Mode, SolverExt};
use weir_solver::{
    CancelToken, Change, Error, Freedom, Id, Network, Orientation, OutputSelection, OutputValue,
    Undetermined,
};

use crate::edits::Edits;
use crate::factorization::largest_relative_error;
use crate::network::{Definition, Json};
use crate::outputs::Watch;
use crate::status::Status;
use crate::what_if::WhatIf;
use crate::{arrays, call, entries, error, memory, options, outputs};

type Vector<'py> = Bound<'py, PyArray1<f64>>;
type Indices<'py> = Bound<'py, PyArray1<i64>>;
/// The fields of `weir.types.Undetermined`.
type UndeterminedFields = (&'static str, Vec<u32>, usize, u32, u32, f64);
/// `x`, its error bound and the kind of that bound, whether it is limited by rounding, its
/// undetermined parts, and the accuracy warning.
type Reading<'py> = (Vector<'py>, f64, &'static str, bool, Vec<UndeterminedFields>, Option<String>);

/// A system and its solution. The caller validates indices, and lets one thread call at a time.
#[pyclass(module = "weir._native")]
pub struct Solver {
    solver: weir_solver::Solver,
    /// Whether a call has panicked, and may have left the solver inconsistent.
    is_poisoned: bool,
}

#[pymethods]
impl Solver {
    /// Opens a system of own values, to which the inputs of the `definition` add.
    #[new]
    #[pyo3(signature = (a, b, x0, options, is_live, definition=None))]
    fn new(
        a: &Bound<'_, PyAny>,
        b: PyReadonlyArray1<'_, f64>,
        x0: Option<PyReadonlyArray1<'_, f64>>,
        options: &Bound<'_, PyDict>,
        is_live: bool,
        definition: Option<Json<Definition>>,
    ) -> PyResult<Self> {
        let options =
            options::from_dict(options, arrays::size::<f64>(a)?, memory::Reserve::SYSTEM)?;
        let matrix = arrays::matrix(a)?;
        let b = arrays::vector(&b)?;
        let x0 = x0.as_ref().map(arrays::vector).transpose()?;
        let mode = if is_live { Mode::Live } else { Mode::Once };

        let solver = call::run(a.py(), |_| {
            let system = matrix.into_system(b).map_err(Diagnosis::System)?;
            let Some(Json(definition)) = definition else {
                return weir_solver::Solver::open(system, None, x0, options, mode);
            };
            let mut network = Network::restore(definition.complete(system.order(), vec![]))?;
            let system = network.include_inputs(system)?;
            let mut solver = weir_solver::Solver::open(system, None, x0, options, mode)?;
            solver.set_network(network)?;
            Ok(solver)
        })?;
        Ok(Self::wrap(solver))
    }

    #[staticmethod]
    fn from_edges(
        definition: Json<Definition>,
        b: PyReadonlyArray1<'_, f64>,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<Self> {
        let py = b.py();
        let Json(definition) = definition;
        let b = arrays::vector(&b)?;
        let size = memory::Size { order: b.len(), entries: b.len() + 2 * definition.edge_count() };
        let options = options::from_dict(options, size, memory::Reserve::SYSTEM)?;

        let solver = call::run(py, |_| {
            let network = Network::restore(definition.complete(b.len(), b))?;
            weir_solver::Solver::from_network(network, options)
        })?;
        Ok(Self::wrap(solver))
    }

    #[getter]
    fn has_network(&mut self, py: Python<'_>) -> PyResult<bool> {
        Ok(self.checked(py)?.network().is_some())
    }

    fn definition(&mut self, py: Python<'_>) -> PyResult<Json<Option<Definition>>> {
        Ok(Json(self.checked(py)?.network().map(Definition::from)))
    }

    /// Returns the name and the value of each input.
    fn inputs(&mut self, py: Python<'_>) -> PyResult<Vec<(String, f64)>> {
        let inputs = self.checked(py)?.network().into_iter().flat_map(Network::inputs);
        Ok(inputs.map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// Returns `b` as it was given, if edges define the system.
    fn network_b<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyArray1<f64>>>> {
        Ok(self.checked(py)?.network().and_then(Network::b).map(|b| PyArray1::from_slice(py, &b)))
    }

    fn set_initial_version(&mut self, version: u64) {
        self.solver.set_initial_version(version);
    }

    /// Returns all labels, or those at `indices`, which must be in range.
    #[pyo3(signature = (indices=None))]
    fn labels(
        &mut self,
        py: Python<'_>,
        indices: Option<Vec<usize>>,
    ) -> PyResult<Option<Vec<String>>> {
        let Some(labels) = self.checked(py)?.network().and_then(Network::labels) else {
            return Ok(None);
        };
        let selected: Vec<String> = match indices {
            Some(indices) => indices.into_iter().map(|index| labels[index].clone()).collect(),
            None => labels.to_vec(),
        };
        Ok(Some(selected))
    }

    /// Returns the position of a label, if it exists.
    fn position(&mut self, py: Python<'_>, label: &str) -> PyResult<Option<usize>> {
        Ok(self.checked(py)?.network().and_then(|network| network.unknown(&label.into()).ok()))
    }

    /// Applies an update that refers to the network.
    fn edit(&mut self, py: Python<'_>, document: Json<UpdateDocument>) -> PyResult<()> {
        self.run(py, |this, _| this.solver.apply(&document.0.into()).map(drop))
    }

    /// Solves as far as possible, and returns the listed outputs or all of them.
    fn outputs(
        &mut self,
        py: Python<'_>,
        listed: Json<Option<Vec<Id>>>,
    ) -> PyResult<Json<Vec<OutputValue>>> {
        let selection = listed.0.map_or(OutputSelection::All, OutputSelection::Listed);
        let values = self.run(py, |this, _| outputs::read(&mut this.solver, &selection))?;
        Ok(Json(values))
    }

    fn observe(
        &mut self,
        py: Python<'_>,
        watch: &mut Watch,
    ) -> PyResult<Json<Option<Vec<OutputValue>>>> {
        self.run(py, |this, _| watch.observe(&mut this.solver)).map(Json)
    }

    fn what_if(&mut self, py: Python<'_>) -> PyResult<WhatIf> {
        self.run(py, |this, _| Ok(WhatIf(Arc::new(this.solver.what_if()?))))
    }

    #[getter]
    fn order(&mut self, py: Python<'_>) -> PyResult<usize> {
        Ok(self.checked(py)?.order())
    }

    #[getter]
    fn version(&mut self, py: Python<'_>) -> PyResult<u64> {
        Ok(self.checked(py)?.version())
    }

    /// Adds to entries of `A` or, without `cols`, of `b`.
    #[pyo3(signature = (values, rows, cols=None))]
    fn add(
        &mut self,
        values: PyReadonlyArray1<'_, f64>,
        rows: PyReadonlyArray1<'_, i64>,
        cols: Option<PyReadonlyArray1<'_, i64>>,
    ) -> PyResult<()> {
        let edits = to_edits(&values, &rows, cols.as_ref())?;
        self.run(values.py(), |this, _| this.solver.apply(&edits.to_additions()).map(drop))
    }

    /// Sets entries of `A` or, without `cols`, of `b`.
    #[pyo3(signature = (values, rows, cols=None))]
    fn set(
        &mut self,
        values: PyReadonlyArray1<'_, f64>,
        rows: PyReadonlyArray1<'_, i64>,
        cols: Option<PyReadonlyArray1<'_, i64>>,
    ) -> PyResult<()> {
        let edits = to_edits(&values, &rows, cols.as_ref())?;
        self.run(values.py(), |this, _| this.solver.apply(&edits.to_update(Change::Set)).map(drop))
    }

    /// Assigns `A`, `b` or both, of any size, and returns the number of entries that differed.
    fn update(
        &mut self,
        py: Python<'_>,
        a: Option<&Bound<'_, PyAny>>,
        b: Option<PyReadonlyArray1<'_, f64>>,
    ) -> PyResult<usize> {
        // `b` is copied, because another thread could change it after the solver has validated it.
        let b = b.as_ref().map(arrays::vector).transpose()?;
        let matrix = a.map(arrays::matrix).transpose()?;
        self.run(py, |this, _| this.solver.replace_and_count(matrix, b.as_deref()))
    }

    /// Solves for about `seconds` at most, and returns whether `x` is settled.
    fn run_for(&mut self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let start = now();
        self.run(py, |this, _| {
            while !this.solver.is_settled() && start.elapsed().as_secs_f64() < seconds {
                this.solver.step(1)?;
            }
            Ok(this.solver.is_settled())
        })
    }

    /// Solves, and then prepares for later updates and searches for a proof of the error bound.
    fn run_until_idle(&mut self, py: Python<'_>) -> PyResult<()> {
        self.run(py, |this, _| this.solver.settle())
    }

    /// Solves, and returns `x` with its accuracy.
    fn read<'py>(&mut self, py: Python<'py>) -> PyResult<Reading<'py>> {
        let (x, accuracy) = self.run(py, |this, _| {
            this.run_until_settled()?;
            let x = this.solver.iterate();
            let accuracy = this.solver.accuracy().expect("a settled solver has an accuracy");
            Ok((x, accuracy))
        })?;
        Ok((
            PyArray1::from_vec(py, x),
            accuracy.error_bound.absolute,
            accuracy.error_bound.kind.as_str(),
            accuracy.rounding_limited,
            accuracy.undetermined.into_iter().map(undetermined_fields).collect(),
            accuracy.accuracy_warning,
        ))
    }

    /// Returns the current `x` without solving.
    fn iterate<'py>(&mut self, py: Python<'py>) -> PyResult<Vector<'py>> {
        let x = self.run(py, |this, _| Ok(this.solver.iterate()))?;
        Ok(PyArray1::from_vec(py, x))
    }

    fn status(&mut self, py: Python<'_>) -> PyResult<Status> {
        self.run(py, |this, _| Ok(Status::of(&mut this.solver)))
    }

    /// Returns the strategy that last worked on an update since the previous call.
    fn take_strategy(&mut self, py: Python<'_>) -> PyResult<Option<&'static str>> {
        let work = std::mem::take(&mut self.checked(py)?.activity().work);
        Ok(work.strategy.map(|strategy| strategy.as_str()))
    }

    /// Returns `b` without what the inputs add to it, in a system without edges.
    fn b<'py>(&mut self, py: Python<'py>) -> PyResult<Vector<'py>> {
        let solver = self.checked(py)?;
        let own = solver.network().map(|network| network.own_b(solver.b()));
        Ok(PyArray1::from_slice(py, own.as_deref().unwrap_or(solver.b())))
    }

    /// Returns the values, column indices and row pointers of `A`, and `b`. With
    /// `own_values`, they are without what the inputs add.
    fn system<'py>(
        &mut self,
        py: Python<'py>,
        own_values: bool,
    ) -> PyResult<(Vector<'py>, Indices<'py>, Indices<'py>, Vector<'py>)> {
        let (a, b) = self.run(py, |this, _| {
            let (a, b) = (this.solver.matrix(), this.solver.b().to_vec());
            let Some(network) = this.solver.network().filter(|_| own_values) else {
                return Ok((a, b));
            };
            let system = LinearSystem::new(a, b).map_err(Diagnosis::System)?;
            Ok(network.exclude_inputs(system).into_parts())
        })?;
        let (pointers, cols, values) = a.into_raw_storage();
        let widen = |indices: Vec<u32>| PyArray1::from_iter(py, indices.into_iter().map(i64::from));
        Ok((
            PyArray1::from_vec(py, values),
            widen(cols),
            widen(pointers),
            PyArray1::from_vec(py, b),
        ))
    }

    /// Solves for the columns that the contiguous `b` holds one after another. Returns the
    /// solutions in the same layout, whether they were iterated, and their largest relative error
    /// bound.
    fn solve_block<'py>(
        &mut self,
        b: PyReadonlyArray1<'py, f64>,
        x0: Option<PyReadonlyArray1<'py, f64>>,
        transposed: bool,
    ) -> PyResult<(Vector<'py>, bool, f64)> {
        let orientation = if transposed { Orientation::Transposed } else { Orientation::Normal };
        let columns = &*arrays::elements(&b)?;
        let x0 = x0.as_ref().map(arrays::elements).transpose()?;
        memory::require(size_of_val(columns))?;
        let solution = self
            .run(b.py(), |this, _| this.solver.solve_block(columns, x0.as_deref(), orientation))?;
        let error = largest_relative_error(&solution);
        Ok((PyArray1::from_vec(b.py(), solution.x), solution.is_iterative, error))
    }

    /// Solves, and returns the values, error bounds, kinds of bounds and methods of entries of `x`.
    fn entries<'py>(
        &mut self,
        indices: PyReadonlyArray1<'py, i64>,
        accuracy: f64,
        is_absolute: bool,
        confidence: Option<f64>,
    ) -> PyResult<(Vector<'py>, Vector<'py>, Bound<'py, PyTuple>, Bound<'py, PyTuple>)> {
        let py = indices.py();
        let indices = arrays::indices(&indices)?;
        let target = if is_absolute { AccuracyTarget::Absolute } else { AccuracyTarget::Relative };
        let failure_probability = confidence.map_or(0.0, |confidence| 1.0 - confidence);

        let found = self.run(py, |this, cancel| {
            // The idle work includes the proof, with which an entry is read in O(1).
            this.solver.settle()?;
            entries::read(&mut this.solver, &indices, target(accuracy), failure_probability, cancel)
        })?;
        Ok((
            PyArray1::from_iter(py, found.iter().map(|entry| entry.value)),
            PyArray1::from_iter(py, found.iter().map(|entry| entry.bound)),
            PyTuple::new(py, found.iter().map(|entry| entry.kind.as_str()))?,
            PyTuple::new(py, found.iter().map(|entry| entry.method.as_str()))?,
        ))
    }

    /// Solves, and returns whether the distinct `rows` confirm the solution, and the faulty ones.
    fn verify(&mut self, rows: PyReadonlyArray1<'_, i64>) -> PyResult<(bool, Vec<usize>)> {
        let py = rows.py();
        let rows = arrays::indices(&rows)?;
        self.run(py, |this, _| {
            this.run_until_settled()?;
            Ok(entries::verify(&mut this.solver, &rows))
        })
    }
}

impl Solver {
    fn wrap(solver: weir_solver::Solver) -> Self {
        Self { solver, is_poisoned: false }
    }

    /// Runs `work` as [`call::run`] does, with the token of this call set in the solver.
    fn run<T: Send>(
        &mut self,
        py: Python<'_>,
        work: impl FnOnce(&mut Self, &CancelToken) -> Result<T, Error> + Send,
    ) -> PyResult<T> {
        self.checked(py)?;
        call::run(py, |cancel| {
            // A panic in `work` leaves the flag set.
            self.is_poisoned = true;
            self.solver.set_cancel_token(cancel.clone());
            let result = work(self, cancel);
            self.is_poisoned = false;
            result
        })
    }

    /// Returns the solver, or raises an exception if it is poisoned.
    fn checked(&mut self, py: Python<'_>) -> PyResult<&mut weir_solver::Solver> {
        if self.is_poisoned {
            let message = "the system is unusable, because an earlier call panicked";
            let hint = Some("open it again");
            return Err(error::new(py, "WeirError", message, "internal_error", hint));
        }
        Ok(&mut self.solver)
    }

    /// Runs until `x` is settled. Unlike `settle`, it leaves out setups that may never pay off,
    /// because here the caller would wait for them.
    fn run_until_settled(&mut self) -> Result<(), Error> {
        while !self.solver.is_settled() {
            self.solver.step(1)?;
        }
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "the module never runs under virtual time")]
fn now() -> Instant {
    Instant::now()
}

fn to_edits(
    values: &PyReadonlyArray1<'_, f64>,
    rows: &PyReadonlyArray1<'_, i64>,
    cols: Option<&PyReadonlyArray1<'_, i64>>,
) -> PyResult<Edits> {
    Ok(Edits {
        rows: arrays::indices(rows)?,
        cols: cols.map(arrays::indices).transpose()?,
        values: arrays::vector(values)?,
    })
}

fn undetermined_fields(part: Undetermined) -> UndeterminedFields {
    let freedom = match part.freedom {
        Freedom::Constant => "constant",
        Freedom::Arbitrary => "arbitrary",
        Freedom::Vector => "vector",
    };
    (freedom, part.unknowns, part.count, part.row, part.col, part.excess)
}
