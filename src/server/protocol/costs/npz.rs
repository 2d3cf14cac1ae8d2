//! Cost updates as NumPy `.npz` archives. For large updates, `numpy.savez` is much faster than
//! encoding JSON.

use weir_formats::numpy::{Archive, NumpyError, to_indices, to_values};
use weir_policy::ids::{SessionName, UpdateSource};

use crate::costs::edits::{Edits, SparseVector};
use crate::costs::update::Propagation;
use crate::costs::{CostUpdate, MAX_EDITS, Receipt, Target};
use crate::json::{FieldError, FieldErrors};
use crate::network::entries::SparseMatrix;
use crate::parse::{Findings, Numbers};
use crate::problem::{Problem, ProblemKind};
use crate::values::id::Ids;

const ARRAY_NAMES: [&str; 10] = [
    "delta_indices",
    "delta_values",
    "b_indices",
    "b_values",
    "delta_matrix_rows",
    "delta_matrix_cols",
    "delta_matrix_values",
    "matrix_rows",
    "matrix_cols",
    "matrix_values",
];

impl CostUpdate {
    /// Parses an update from an `.npz` archive with additions to `b` (`delta_indices`,
    /// `delta_values`), assignments to `b` (`b_indices`, `b_values`), additions to `A`
    /// (`delta_matrix_rows`, `delta_matrix_cols`, `delta_matrix_values`) and assignments to `A`
    /// (`matrix_rows`, `matrix_cols`, `matrix_values`). Each group is optional. An array of strings
    /// has labels.
    ///
    /// # Errors
    /// Returns a problem if the archive is malformed or has invalid arrays, which are listed by
    /// name.
    pub fn from_npz(
        archive: &[u8],
        session: SessionName,
        source: Option<UpdateSource>,
    ) -> Result<Self, Problem> {
        let archive = Archive::open(archive).map_err(|error| malformed(&error))?;
        let mut arrays = NpzReader { archive, errors: FieldErrors::default(), edits: 0 };
        arrays.check_names();

        let edits = Edits::<()> {
            delta_costs: Some(arrays.read_vector(["delta_indices", "delta_values"])),
            set_costs: Some(arrays.read_vector(["b_indices", "b_values"]).into()),
            delta_matrix: Some(arrays.read_matrix([
                "delta_matrix_rows",
                "delta_matrix_cols",
                "delta_matrix_values",
            ])),
            set_matrix: Some(
                arrays.read_matrix(["matrix_rows", "matrix_cols", "matrix_values"]).into(),
            ),
            ..Edits::default()
        };
        if !arrays.errors.is_empty() {
            return Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &arrays.errors));
        }

        // The lengths have been checked.
        let ((), delta, counts) = edits.validate(MAX_EDITS, &mut Findings::default());
        let key = source.as_ref().map(|source| source.key.clone());
        let receipt = Receipt { key, counts, ..Receipt::default() };
        Ok(Self {
            target: Target::Session(session),
            delta,
            report: None,
            source,
            sender: None,
            propagation: Propagation::ToOwner,
            receipt,
        })
    }
}

/// Reads the index and value arrays of an update from a NumPy `.npz` archive, and collects their
/// validation errors.
struct NpzReader<'f> {
    archive: Archive<'f>,
    errors: FieldErrors,
    edits: usize,
}

impl NpzReader<'_> {
    fn check_names(&mut self) {
        let names: Vec<&str> = self.archive.names().collect();
        for name in names.iter().filter(|name| !ARRAY_NAMES.contains(name)) {
            // The closest name may add where the client meant to assign, so none is suggested.
            let expected = format!("one of the fields `{}`", ARRAY_NAMES.join("`, `"));
            let found = "an unknown field".to_owned();
            self.errors.push(FieldError { pointer: format!("/{name}"), expected, found });
        }
        if names.is_empty() {
            let expected = format!("arrays named `{}`", ARRAY_NAMES.join("`, `"));
            let found = "none".to_owned();
            self.errors.push(FieldError { pointer: String::new(), expected, found });
        }
    }

    fn read_vector(&mut self, [indices, values]: [&str; 2]) -> SparseVector {
        let [indices] = self.read_indices([indices], values);
        SparseVector { indices, values: Numbers(self.read_values(values)) }
    }

    fn read_matrix(&mut self, [rows, cols, values]: [&str; 3]) -> SparseMatrix {
        let [rows, cols] = self.read_indices([rows, cols], values);
        SparseMatrix { rows, cols, values: Numbers(self.read_values(values)) }
    }

    /// Reads the index arrays `names`, each of which must have the same length as the array
    /// `values`.
    fn read_indices<const N: usize>(&mut self, names: [&str; N], values: &str) -> [Ids; N] {
        let length = self.length(values);
        self.edits = self.edits.saturating_add(length);
        let lengths = names.map(|name| self.length(name));
        if self.edits > MAX_EDITS {
            let found = format!("{} or more", self.edits);
            self.push_error(values, format!("at most {MAX_EDITS} edits in total"), found);
            return names.map(|_| Ids::default());
        }
        if let Some(index) = lengths.iter().position(|&other| other != length) {
            let expected = format!("length {length} (the length of `{values}`)");
            self.push_error(names[index], expected, format!("length {}", lengths[index]));
            return names.map(|_| Ids::default());
        }
        names.map(|name| {
            self.read(name, |array| match array.to_strings() {
                Some(labels) => Ok(Ids::from(labels)),
                None => to_indices(array).map(Ids::from),
            })
        })
    }

    fn read_values(&mut self, name: &str) -> Vec<f64> {
        // `read_indices` has already checked the length.
        if self.errors.is_empty() { self.read(name, to_values) } else { vec![] }
    }

    fn length(&mut self, name: &str) -> usize {
        let length = self.archive.array_len(name);
        let length = length.unwrap_or_else(|error| {
            self.push_numpy_error(name, &error);
            0
        });
        usize::try_from(length).unwrap_or(usize::MAX)
    }

    fn read<T: Default>(
        &mut self,
        name: &str,
        convert: impl FnOnce(weir_formats::numpy::Array<'_>) -> Result<T, NumpyError>,
    ) -> T {
        match self.archive.array(name).and_then(|array| array.map(convert).transpose()) {
            Ok(numbers) => numbers.unwrap_or_default(),
            Err(error) => {
                self.push_numpy_error(name, &error);
                T::default()
            }
        }
    }

    fn push_numpy_error(&mut self, name: &str, error: &NumpyError) {
        let (expected, found) = match error {
            NumpyError::Shape { expected, found, .. } => (expected.clone(), found.clone()),
            NumpyError::Unsupported { found, hint, .. } => {
                (format!("a supported array ({hint})"), found.clone())
            }
            NumpyError::TooLarge { quantity, found, limit } => {
                (format!("at most {limit} {quantity}"), found.to_string())
            }
            NumpyError::Malformed { message, .. } => {
                ("an array saved by `numpy.savez`".to_owned(), format!("invalid data ({message})"))
            }
            _ => ("an array saved by `numpy.savez`".to_owned(), "unreadable data".to_owned()),
        };
        self.push_error(name, expected, found);
    }

    fn push_error(&mut self, name: &str, expected: String, found: String) {
        self.errors.push(FieldError { pointer: format!("/{name}"), expected, found });
    }
}

fn malformed(error: &NumpyError) -> Problem {
    Problem::new(ProblemKind::MalformedBody, error.to_string())
}
