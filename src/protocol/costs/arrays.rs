//! An update as an archive of NumPy arrays, for many edits at a time: `numpy.savez` writes it in a fraction of the
//! time that JSON takes.

use weir_formats::numpy::{Archive, NumpyError, indices_of, numbers_of};
use weir_solver::{Change, Update};

use crate::ids::{SessionId, UpdateSource};
use crate::protocol::costs::update::Reach;
use crate::protocol::costs::{CostUpdate, EDITS_MAX, Receipt, Target};
use crate::protocol::json::{Fault, Faults};
use crate::protocol::problem::{Problem, ProblemKind};

const ARRAYS: [&str; 7] = [
    "delta_indices",
    "delta_values",
    "rhs_indices",
    "rhs_values",
    "matrix_rows",
    "matrix_cols",
    "matrix_values",
];

impl CostUpdate {
    /// Reads additions to `b` (`delta_indices`, `delta_values`), settings of `b` (`rhs_indices`, `rhs_values`) and
    /// settings of entries of `A` (`matrix_rows`, `matrix_cols`, `matrix_values`); each of them may be absent.
    ///
    /// # Errors
    /// A problem that names the array.
    pub fn from_arrays(
        archive: &[u8],
        session: SessionId,
        source: Option<UpdateSource>,
    ) -> Result<Self, Problem> {
        let archive = Archive::open(archive).map_err(|error| malformed(&error))?;
        let mut arrays = Arrays { archive, faults: Faults::default(), edits: 0 };
        arrays.check_names();
        let mut delta = Update::default();
        let [indices] = arrays.places(["delta_indices"], "delta_values");
        let additions = indices.len();
        for (index, value) in indices.into_iter().zip(arrays.numbers("delta_values")) {
            delta.edit_rhs(index as usize, Change::Add(value), None);
        }
        let [indices] = arrays.places(["rhs_indices"], "rhs_values");
        for (index, value) in indices.into_iter().zip(arrays.numbers("rhs_values")) {
            delta.edit_rhs(index as usize, Change::Set(value), None);
        }
        let [rows, cols] = arrays.places(["matrix_rows", "matrix_cols"], "matrix_values");
        let entries = rows.into_iter().zip(cols).zip(arrays.numbers("matrix_values"));
        for ((row, col), value) in entries {
            delta.edit_entry(row as usize, col as usize, Change::Set(value), None);
        }
        if !arrays.faults.is_empty() {
            return Err(Problem::of_faults(ProblemKind::InvalidRequest, &arrays.faults));
        }
        let key = source.as_ref().map(|source| source.key.clone());
        let receipt = Receipt { key, additions, ..Receipt::default() };
        Ok(Self {
            target: Target::Session(session),
            delta,
            report: None,
            source,
            reach: Reach::Owner,
            receipt,
        })
    }
}

/// The arrays of an archive, and what is wrong with them.
struct Arrays<'f> {
    archive: Archive<'f>,
    faults: Faults,
    edits: usize,
}

impl Arrays<'_> {
    fn check_names(&mut self) {
        let names: Vec<&str> = self.archive.names().collect();
        let is_known = |name: &&str| ARRAYS.contains(name);
        let unknown: Vec<&str> = names.iter().copied().filter(|name| !is_known(name)).collect();
        let expected = format!("arrays with the names `{}`", ARRAYS.join("`, `"));
        let mut fault = |pointer: &str, found: &str| {
            let (pointer, found) = (pointer.to_owned(), found.to_owned());
            self.faults.push(Fault { pointer, expected: expected.clone(), found });
        };
        unknown.into_iter().for_each(|name| fault(&format!("/{name}"), "another array"));
        if names.is_empty() {
            fault("", "none");
        }
    }

    /// The arrays that say where edits are made, each as long as the one with their values.
    fn places<const N: usize>(&mut self, names: [&str; N], values: &str) -> [Vec<u32>; N] {
        let length = self.length(values);
        self.edits = self.edits.saturating_add(length);
        let lengths = names.map(|name| self.length(name));
        if self.edits > EDITS_MAX {
            let found = format!("{} or more", self.edits);
            self.fault(values, format!("at most {EDITS_MAX} edits in all"), found);
            return names.map(|_| vec![]);
        }
        if let Some(at) = lengths.iter().position(|&other| other != length) {
            let expected = format!("{length} numbers, as `{values}` has");
            self.fault(names[at], expected, format!("{} numbers", lengths[at]));
            return names.map(|_| vec![]);
        }
        names.map(|name| self.read(name, indices_of))
    }

    fn numbers(&mut self, name: &str) -> Vec<f64> {
        // What is wrong with its length was said when its places were read.
        if self.faults.is_empty() { self.read(name, numbers_of) } else { vec![] }
    }

    fn length(&mut self, name: &str) -> usize {
        let length = self.archive.length_of(name);
        let length = length.unwrap_or_else(|error| {
            self.note(name, &error);
            0
        });
        usize::try_from(length).unwrap_or(usize::MAX)
    }

    fn read<T>(
        &mut self,
        name: &str,
        convert: impl FnOnce(weir_formats::numpy::Array<'_>) -> Result<Vec<T>, NumpyError>,
    ) -> Vec<T> {
        match self.archive.array(name).and_then(|array| array.map(convert).transpose()) {
            Ok(numbers) => numbers.unwrap_or_default(),
            Err(error) => {
                self.note(name, &error);
                vec![]
            }
        }
    }

    fn note(&mut self, name: &str, error: &NumpyError) {
        self.fault(name, "an array of numbers".to_owned(), error.to_string());
    }

    fn fault(&mut self, name: &str, expected: String, found: String) {
        self.faults.push(Fault { pointer: format!("/{name}"), expected, found });
    }
}

fn malformed(error: &NumpyError) -> Problem {
    Problem::new(ProblemKind::MalformedBody, error.to_string())
        .with_way_out("`numpy.savez` writes such an archive")
}
