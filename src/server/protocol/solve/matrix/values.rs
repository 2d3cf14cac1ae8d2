//! The unions among the arrays of a matrix. As untagged enums, serde would buffer them at 32 bytes
//! per number.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use crate::json::MAX_ERRORS;

#[derive(Debug, JsonSchema)]
#[schemars(untagged, inline)]
pub(crate) enum ArrayOr<Array, Object> {
    Object(Object),
    Array(Array),
}

impl<'de, A: Deserialize<'de>, O: Deserialize<'de>> Deserialize<'de> for ArrayOr<A, O> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ArrayOrVisitor(PhantomData))
    }
}

struct ArrayOrVisitor<A, O>(PhantomData<(A, O)>);

impl<'de, A: Deserialize<'de>, O: Deserialize<'de>> Visitor<'de> for ArrayOrVisitor<A, O> {
    type Value = ArrayOr<A, O>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array or an object")
    }

    fn visit_seq<S: SeqAccess<'de>>(self, items: S) -> Result<Self::Value, S::Error> {
        A::deserialize(SeqAccessDeserializer::new(items)).map(ArrayOr::Array)
    }

    fn visit_map<M: MapAccess<'de>>(self, fields: M) -> Result<Self::Value, M::Error> {
        O::deserialize(MapAccessDeserializer::new(fields)).map(ArrayOr::Object)
    }
}

/// The values of a matrix as the client sent them.
#[derive(Debug)]
pub(crate) enum Values {
    Flat(Vec<f64>),
    Rows(DenseRows),
}

impl JsonSchema for Values {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Values".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let flat = generator.subschema_for::<Vec<f64>>();
        json_schema!({ "anyOf": [flat, generator.subschema_for::<DenseRows>()] })
    }
}

/// A dense matrix, as an array of rows of equal length.
// It is converted to CSR while it is parsed, so that zeros take no memory.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(from = "Values")]
#[schemars(!from, with = "Vec<Vec<f64>>", extend("minItems" = 1))]
pub(crate) struct DenseRows {
    /// The length of the first row.
    pub cols: usize,
    /// The first rows of another length, with that length.
    pub ragged_rows: Vec<(usize, usize)>,
    pub row_pointers: Vec<u32>,
    pub col_indices: Vec<u32>,
    pub values: Vec<f64>,
}

impl From<Values> for DenseRows {
    /// The schema admits no numbers in place of rows, so flat values are an empty array.
    fn from(values: Values) -> Self {
        match values {
            Values::Rows(rows) => rows,
            Values::Flat(_) => Self::new(),
        }
    }
}

impl DenseRows {
    fn new() -> Self {
        let row_pointers = vec![0];
        Self { cols: 0, ragged_rows: vec![], row_pointers, col_indices: vec![], values: vec![] }
    }

    /// Appends a row. `max_numbers` is an upper bound on the numbers in all rows.
    fn read_row<'de, S: SeqAccess<'de>>(
        &mut self,
        mut row: S,
        max_numbers: usize,
    ) -> Result<(), S::Error> {
        let index = self.row_pointers.len() - 1;
        if index == 0 {
            // Growing would leave behind as much memory as the final vectors use, whereas untouched
            // capacity is never committed.
            let order = row.size_hint().unwrap_or(0);
            let capacity = order.saturating_mul(order).min(max_numbers);
            self.values.reserve_exact(capacity);
            self.col_indices.reserve_exact(capacity);
        }

        let mut length = 0;
        while let Some(value) = row.next_element::<f64>()? {
            if value != 0.0 {
                // Saturating is safe: such a column exceeds the maximum order.
                self.col_indices.push(u32::try_from(length).unwrap_or(u32::MAX));
                self.values.push(value);
            }
            length += 1;
        }

        if index == 0 {
            self.cols = length;
        } else if length != self.cols && self.ragged_rows.len() < MAX_ERRORS {
            self.ragged_rows.push((index, length));
        }
        let end = u32::try_from(self.values.len());
        self.row_pointers.push(end.map_err(|_| de::Error::custom("fewer nonzeros"))?);
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Values {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::Flat(vec![]))
    }
}

impl<'de> Visitor<'de> for Values {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of numbers or of rows")
    }

    fn visit_seq<S: SeqAccess<'de>>(mut self, mut items: S) -> Result<Self, S::Error> {
        let max_numbers = items.size_hint().unwrap_or(0);
        while items.next_element_seed(Item { values: &mut self, max_numbers })?.is_some() {}
        Ok(self)
    }
}

/// Appends a number or a row to `values`. The first item decides which of them follow.
struct Item<'a> {
    values: &'a mut Values,
    max_numbers: usize,
}

impl<'de> DeserializeSeed<'de> for Item<'_> {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Item<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number or a row")
    }

    #[inline]
    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        let Values::Flat(values) = self.values else { return Err(E::custom("an array")) };
        if values.is_empty() {
            values.reserve_exact(self.max_numbers);
        }
        values.push(value);
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(self, row: S) -> Result<(), S::Error> {
        if matches!(self.values, Values::Flat(values) if values.is_empty()) {
            *self.values = Values::Rows(DenseRows::new());
        }
        let Values::Rows(rows) = self.values else { return Err(de::Error::custom("a number")) };
        rows.read_row(row, self.max_numbers)
    }
}
