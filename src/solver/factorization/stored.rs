//! [`StoredMatrix`]: the one copy of `A` that a factorization holds, in CSR form with sorted rows.
//!
//! The caller's values may come in any order, with duplicates, or for one triangle only. A
//! [`Layout`] maps them to the stored entries. *Padding* is stored zeros that make the pattern
//! cover another one, so that both can share a factor's analysis. A real value has one *part*, and
//! a complex one has two.

use std::sync::Arc;

use sprs::CsMatI;

use super::matrix_ref::{Format, Input, Structure, Triangle};
use crate::error::{Diagnosis, Error};
use crate::sparse::assembly::{self, check_values};
use crate::sparse::csr::{CsrMatrix, SystemError, SystemField};
use crate::sparse::pattern::{Adjacency, SparsityPattern};
use crate::sparse::view::{Field, MatrixView};

/// The real form of a complex matrix has four times its entries, which 32 bits must count.
const MAX_COMPLEX_ENTRIES: usize = (u32::MAX / 4) as usize;

/// A padded matrix stores at most this many thirds of the entries that the caller has given.
const MAX_PADDED_THIRDS: usize = 4;

#[derive(Debug, Clone)]
pub(super) struct StoredMatrix {
    layout: Layout,
    /// The parts of each entry of the pattern.
    values: Vec<f64>,
}

/// The pattern of a matrix, and where the caller's values go in it. Matrices share it.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pattern: Arc<SparsityPattern>,
    /// `None` if the caller's arrays are those of `pattern`.
    scatter: Option<Arc<Scatter>>,
    field: Field,
    /// The number of entries in which the caller has values. The others are padding.
    given_entries: usize,
}

#[derive(Debug)]
struct Scatter {
    structure: Structure<'static>,
    /// The entry to which each of the caller's values is added.
    entries: Vec<u32>,
    /// If one triangle defines the matrix, the index of the value for each of the `entries` instead.
    sources: Option<Arc<[u32]>>,
}

/// The arrays of a real or complex matrix in CSR form.
pub(super) struct CsrArrays {
    pub pointers: Vec<u32>,
    pub indices: Vec<u32>,
    /// The parts of each value.
    pub values: Vec<f64>,
}

impl StoredMatrix {
    /// Validates and copies the caller's arrays. The matrix may be 0 × 0.
    pub(crate) fn new(input: &Input) -> Result<Self, Vec<SystemError>> {
        let Input { structure, field, .. } = input;
        let (rows, cols) = structure.shape;
        let count = input.values.len() / field.parts();
        if *field == Field::Complex && rows.max(count) > MAX_COMPLEX_ENTRIES {
            let expected = "fewer than 2³⁰ rows and complex values".to_owned();
            let found = rows.max(count).to_string();
            return Err(vec![SystemError::new(SystemField::Values, expected, found)]);
        }

        // Assembling the real parts validates the arrays, and gives the pattern.
        let real_parts = match field {
            Field::Real => input.values.to_vec(),
            Field::Complex => input.values.iter().copied().step_by(2).collect(),
        };
        let is_empty = rows == 0 && cols == 0 && count == 0 && structure.inner.is_empty();
        let assembled = if is_empty {
            CsrMatrix::zero((0, 0))
        } else {
            assembly::assemble(rows, cols, structure.with_values(real_parts))?
        };

        let mut matrix = Self::from_csr(assembled);
        matrix.layout.field = *field;
        if let Some(triangle) = structure.triangle.filter(|_| rows > 0) {
            return Layout::mirrored(structure, triangle, *field)?.with_values(&input.values);
        }
        if rows > 0 && !matrix.layout.matches(input) {
            let scatter = Scatter::new(structure.to_static(), matrix.layout.pattern.lists());
            matrix.layout.scatter = Some(Arc::new(scatter));
        }

        match field {
            Field::Real => Ok(matrix),
            Field::Complex => matrix.layout.with_values(&input.values),
        }
    }

    /// Takes over a valid real matrix.
    pub(crate) fn from_csr(matrix: CsrMatrix) -> Self {
        let (pattern, values) = SparsityPattern::split(matrix);
        let pattern = Arc::new(pattern);
        let given_entries = values.len();
        Self {
            layout: Layout { pattern, scatter: None, field: Field::Real, given_entries },
            values,
        }
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(crate) fn view(&self) -> MatrixView<'_> {
        MatrixView::new(self.layout.pattern.view(), &self.values, self.layout.field)
    }

    /// Returns the errors in `values` as new values of this matrix, except for overflowing sums.
    pub(crate) fn check(&self, values: &[f64]) -> Result<(), Vec<SystemError>> {
        self.layout.check(values)
    }

    /// Replaces the values by [valid](Self::check) ones in the caller's order.
    ///
    /// # Errors
    /// Fails, and leaves the values unusable, if a sum of duplicates overflows.
    pub(crate) fn assign(&mut self, values: &[f64]) -> Result<(), Vec<SystemError>> {
        self.values.clear();
        let Some(scatter) = &self.layout.scatter else {
            self.values.extend_from_slice(values);
            return Ok(());
        };
        self.values.resize(self.layout.field.parts() * self.layout.nonzeros(), 0.0);
        match self.layout.field {
            Field::Real => scatter.add::<1>(values, &mut self.values),
            Field::Complex => scatter.add::<2>(values, &mut self.values),
        }
        let has_duplicates = scatter.entries.len() > self.layout.given_entries;
        if has_duplicates && let Some(sum) = self.values.iter().find(|sum| !sum.is_finite()) {
            let expected = "a finite sum of the duplicates of each entry".to_owned();
            return Err(vec![SystemError::new(SystemField::Values, expected, sum.to_string())]);
        }
        Ok(())
    }

    /// Stores a zero wherever only `earlier` has an entry. Returns `false`, and changes nothing, if
    /// that would add more than a third, or `earlier` lacks more than `max_new` entries.
    pub(crate) fn pad(&mut self, earlier: &Layout, max_new: usize) -> bool {
        if self.layout.has_pattern_of(earlier) {
            self.layout.pattern = Arc::clone(&earlier.pattern);
            return true;
        }
        let lists = self.layout.pattern.lists();
        let max_len =
            (earlier.nonzeros() + max_new).min(self.layout.given_entries * MAX_PADDED_THIRDS / 3);
        let Some(union) = Union::new(lists, earlier.pattern.lists(), max_len) else { return false };
        let adds_nothing = union.indices.len() == earlier.nonzeros();
        *self = self.spread_over(union, adds_nothing.then(|| Arc::clone(&earlier.pattern)));
        true
    }

    /// Returns a copy with a zero wherever only the sorted lists `other` have an entry, or `None` if
    /// it would have too many entries.
    pub(crate) fn padded_to(&self, other: Adjacency) -> Option<Self> {
        let lists = self.layout.pattern.lists();
        let union = Union::new(lists, other, lists.indices.len() + other.indices.len())?;
        let adds_nothing = union.indices.len() == lists.indices.len();
        Some(self.spread_over(union, adds_nothing.then(|| Arc::clone(&self.layout.pattern))))
    }

    /// Moves the values to a `union` with their pattern. `known` is its pattern, if that exists.
    fn spread_over(&self, union: Union, known: Option<Arc<SparsityPattern>>) -> Self {
        let lists = self.layout.pattern.lists();
        let parts = self.layout.field.parts();
        let mut values = vec![0.0; parts * union.indices.len()];
        for (value, &entry) in self.values.chunks(parts).zip(&union.entries) {
            values[parts * entry as usize..][..parts].copy_from_slice(value);
        }

        let scatter = match self.layout.scatter.as_deref() {
            Some(Scatter { structure, entries, sources }) => Scatter {
                structure: structure.clone(),
                entries: entries.iter().map(|&entry| union.entries[entry as usize]).collect(),
                sources: sources.clone(),
            },
            None => Scatter {
                structure: csr_structure(lists).to_static(),
                entries: union.entries,
                sources: None,
            },
        };

        let pattern = known.unwrap_or_else(|| {
            let shape = (lists.count(), lists.count());
            let units = vec![(); union.indices.len()];
            let matrix = CsMatI::new(shape, union.pointers, union.indices, units);
            let (pattern, _) = SparsityPattern::split(matrix);
            Arc::new(pattern)
        });
        Self { layout: Layout { pattern, scatter: Some(Arc::new(scatter)), ..self.layout }, values }
    }

    /// Returns a matrix with the same layout and other `values`, which are in the stored order.
    pub(crate) fn with_stored_values(self, values: Vec<f64>) -> Self {
        assert!(values.len() == self.values.len());
        Self { values, ..self }
    }

    /// Returns the stored value at the position of each of the caller's values, or 0 if that is
    /// ignored.
    pub(crate) fn gather(&self) -> Vec<f64> {
        let Some(scatter) = &self.layout.scatter else { return self.values.clone() };
        let parts = self.layout.field.parts();
        let mut values = vec![0.0; parts * scatter.structure.inner.len()];
        for (index, &entry) in scatter.entries.iter().enumerate() {
            let source = scatter.sources.as_ref().map_or(index, |sources| sources[index] as usize);
            let stored = &self.values[parts * entry as usize..][..parts];
            values[parts * source..][..parts].copy_from_slice(stored);
        }
        values
    }

    /// Returns the matrix without its padding.
    pub(crate) fn to_arrays(&self) -> CsrArrays {
        let lists = self.layout.pattern.lists();
        let parts = self.layout.field.parts();
        let mut is_given = vec![self.layout.scatter.is_none(); lists.indices.len()];
        for &entry in self.layout.scatter.iter().flat_map(|scatter| &scatter.entries) {
            is_given[entry as usize] = true;
        }
        let mut pointers = vec![0];
        let mut indices = vec![];
        let mut values = vec![];
        for row in 0..lists.count() {
            for entry in lists.range(row).filter(|&entry| is_given[entry]) {
                indices.push(lists.indices[entry]);
                values.extend_from_slice(&self.values[parts * entry..][..parts]);
            }
            pointers.push(indices.len() as u32);
        }
        CsrArrays { pointers, indices, values }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let scatter = self.layout.scatter.as_ref();
        let indices =
            scatter.map_or(0, |scatter| scatter.structure.outer.len() + 2 * scatter.entries.len());
        self.layout.pattern.memory_bytes() + (4 * indices + 8 * self.values.len()) as u64
    }
}

impl Layout {
    /// Returns the layout of the symmetric matrix that one `triangle` of a valid `structure` defines.
    fn mirrored(
        structure: &Structure,
        triangle: Triangle,
        field: Field,
    ) -> Result<Self, Vec<SystemError>> {
        let mut rows: Vec<u32> = vec![];
        let mut cols: Vec<u32> = vec![];
        let mut sources: Vec<u32> = vec![];
        let mut source = 0;
        structure.for_each_position(|row, col| {
            let is_in_triangle = match triangle {
                Triangle::Lower => row > col,
                Triangle::Upper => row < col,
            };
            if is_in_triangle || row == col {
                rows.push(row);
                cols.push(col);
                sources.push(source);
            }
            if is_in_triangle {
                rows.push(col);
                cols.push(row);
                sources.push(source);
            }
            source += 1;
        });

        let shape @ (n, _) = structure.shape;
        let positions = Structure {
            shape,
            format: Format::Coo,
            outer: rows.into(),
            inner: cols.into(),
            triangle: None,
        };
        let zeros = assembly::assemble(n, n, positions.with_values(vec![0.0; sources.len()]))?;
        let layout = StoredMatrix::from_csr(zeros).layout;

        let entries = Scatter::new(positions, layout.pattern.lists()).entries;
        let scatter =
            Scatter { structure: structure.to_static(), entries, sources: Some(sources.into()) };
        Ok(Self { scatter: Some(Arc::new(scatter)), field, ..layout })
    }

    /// Returns the number of stored entries.
    pub(crate) fn nonzeros(&self) -> usize {
        self.pattern.lists().indices.len()
    }

    /// Returns the fraction of the stored entries that are padding.
    pub(crate) fn padded_fraction(&self) -> f64 {
        (self.nonzeros() - self.given_entries) as f64 / self.nonzeros().max(1) as f64
    }

    /// Returns whether `input` differs only in its values from the arrays that gave this layout.
    pub(crate) fn matches(&self, input: &Input) -> bool {
        input.field == self.field
            && match &self.scatter {
                Some(scatter) => scatter.structure == input.structure,
                None => csr_structure(self.pattern.lists()) == input.structure,
            }
    }

    /// Returns whether the caller's values have the same order in both layouts of one pattern. It may
    /// miss that.
    pub(crate) fn shares_order_with(&self, other: &Self) -> bool {
        self.scatter.as_ref().map(Arc::as_ptr) == other.scatter.as_ref().map(Arc::as_ptr)
    }

    pub(crate) fn has_pattern_of(&self, other: &Self) -> bool {
        self.pattern.view().equals(&other.pattern)
    }

    /// Returns the matrix with `values`, which are in the caller's order.
    pub(crate) fn with_values(&self, values: &[f64]) -> Result<StoredMatrix, Vec<SystemError>> {
        self.check(values)?;
        let mut matrix = StoredMatrix { layout: self.clone(), values: vec![] };
        matrix.assign(values).map(|()| matrix)
    }

    fn check(&self, values: &[f64]) -> Result<(), Vec<SystemError>> {
        let expected =
            self.scatter.as_ref().map_or(self.nonzeros(), |scatter| scatter.structure.inner.len());
        let found = values.len() / self.field.parts();
        if found != expected {
            let expected = format!("{expected} values (one per index of the matrix)");
            return Err(vec![SystemError::new(SystemField::Values, expected, found.to_string())]);
        }
        check_finite(SystemField::Values, values, self.field)
    }
}

/// Checks the parts of real or complex numbers, and reports the position of the number.
pub(super) fn check_finite(
    name: SystemField,
    parts: &[f64],
    field: Field,
) -> Result<(), Vec<SystemError>> {
    let mut errors = vec![];
    check_values(name, parts, &mut errors);
    for error in &mut errors {
        error.index = error.index.map(|index| index / field.parts());
    }
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// Checks the lengths of the parts of `b` and `x`.
pub(super) fn check_lengths(matrix: MatrixView, b_len: usize, x_len: usize) -> Result<(), Error> {
    let b_len = b_len / matrix.field().parts();
    let x_len = x_len / matrix.field().parts();
    let expected = if !b_len.is_multiple_of(matrix.order()) {
        format!("a multiple of {} values (one per row and right-hand side)", matrix.order())
    } else if b_len != x_len {
        format!("{x_len} values (`b` and `x` must have the same length)")
    } else {
        return Ok(());
    };
    let error = SystemError::new(SystemField::B, expected, b_len.to_string());
    Err(Diagnosis::System(vec![error]).into())
}

fn csr_structure(lists: Adjacency<'_>) -> Structure<'_> {
    let shape = (lists.count(), lists.count());
    Structure {
        shape,
        format: Format::Csr,
        outer: lists.pointers.into(),
        inner: lists.indices.into(),
        triangle: None,
    }
}

impl Scatter {
    /// Finds the positions of `structure` in the pattern that was assembled from it.
    fn new(structure: Structure<'static>, pattern: Adjacency) -> Self {
        let mut entries = Vec::with_capacity(structure.inner.len());
        // In sorted input, each value follows the previous one of its row.
        let mut cursors = pattern.pointers.to_vec();
        structure.for_each_position(|row, col| {
            let cursor = &mut cursors[row as usize];
            let is_next = *cursor < pattern.pointers[row as usize + 1]
                && pattern.indices[*cursor as usize] == col;
            if !is_next {
                *cursor =
                    pattern.find(row as usize, col).expect("the pattern has every entry") as u32;
            }
            entries.push(*cursor);
            *cursor += 1;
        });
        Self { structure, entries, sources: None }
    }

    /// Adds each of the caller's `values`, which have `P` parts, to its entry of `sums`.
    fn add<const P: usize>(&self, values: &[f64], sums: &mut [f64]) {
        let sums = sums.as_chunks_mut::<P>().0;
        let values = values.as_chunks::<P>().0;
        let add = |(&entry, value): (&u32, &[f64; P])| {
            sums[entry as usize].iter_mut().zip(value).for_each(|(sum, part)| *sum += part);
        };
        match &self.sources {
            None => self.entries.iter().zip(values).for_each(add),
            Some(sources) => {
                let values = sources.iter().map(|&source| &values[source as usize]);
                self.entries.iter().zip(values).for_each(add);
            }
        }
    }
}

/// The union of two patterns with sorted rows.
struct Union {
    pointers: Vec<u32>,
    indices: Vec<u32>,
    /// The position of each entry of the first pattern.
    entries: Vec<u32>,
}

impl Union {
    /// Returns `None` as soon as the union must have more than `max_len` entries.
    fn new(first: Adjacency, second: Adjacency, max_len: usize) -> Option<Self> {
        let max_len = max_len.min(MAX_COMPLEX_ENTRIES);
        let mut pointers = vec![0];
        let mut indices = Vec::with_capacity(max_len);
        let mut entries = Vec::with_capacity(first.indices.len());

        for row in 0..first.count() {
            let mut others = second.cols(row).iter().copied().peekable();
            for &col in first.cols(row) {
                while let Some(other) = others.next_if(|other| *other < col) {
                    indices.push(other);
                }
                // A column of both patterns is stored once.
                others.next_if_eq(&col);
                entries.push(indices.len() as u32);
                indices.push(col);
            }
            indices.extend(others);
            pointers.push(indices.len() as u32);

            let remaining =
                |lists: Adjacency| lists.indices.len() - lists.pointers[row + 1] as usize;
            if indices.len() + remaining(first).max(remaining(second)) > max_len {
                return None;
            }
        }
        Some(Self { pointers, indices, entries })
    }
}
