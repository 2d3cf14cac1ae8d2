//! The stored forms of arrays, durations and names, which all kinds of record share.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use bytemuck::Pod;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_bytes::Bytes;

use super::RecordError;

const _: () = assert!(cfg!(target_endian = "little"), "arrays are stored as they are in memory");

/// An array of numbers, stored as one string of little-endian bytes.
#[derive(Default)]
pub(super) struct Array<'a, T: Pod>(Cow<'a, [T]>);

impl<'a, T: Pod> Array<'a, T> {
    pub(super) fn borrowed(items: &'a [T]) -> Self {
        Self(Cow::Borrowed(items))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_vec(self) -> Vec<T> {
        self.0.into_owned()
    }

    /// Returns the items as a column of a table with `rows` rows.
    pub(super) fn into_column(self, rows: usize) -> Result<Vec<T>, RecordError> {
        match self.len() {
            found if found == rows => Ok(self.into_vec()),
            found => Err(RecordError::Malformed(format!("expected {rows} items, found {found}"))),
        }
    }
}

impl<T: Pod> FromIterator<T> for Array<'_, T> {
    fn from_iter<Items: IntoIterator<Item = T>>(items: Items) -> Self {
        Self(Cow::Owned(Vec::from_iter(items)))
    }
}

impl<T: Pod> Serialize for Array<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytemuck::cast_slice(&self.0))
    }
}

impl<'de, T: Pod> Deserialize<'de> for Array<'_, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&Bytes>::deserialize(deserializer)?;
        if !bytes.len().is_multiple_of(size_of::<T>()) {
            return Err(de::Error::invalid_length(bytes.len(), &"a whole number of items"));
        }
        Ok(Self(Cow::Owned(bytemuck::pod_collect_to_vec::<u8, T>(bytes))))
    }
}

/// Pairs of an index and a value.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct IndexedValues {
    indices: Array<'static, u32>,
    values: Array<'static, f64>,
}

impl IndexedValues {
    /// Stores the values of a column in which most rows have none.
    pub(super) fn from_column(column: impl IntoIterator<Item = Option<f64>>) -> Self {
        (0..).zip(column).filter_map(|(index, value)| Some((index, value?))).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.indices.is_empty()
    }

    pub(super) fn into_pairs(self) -> Result<Vec<(u32, f64)>, RecordError> {
        let values = self.values.into_column(self.indices.len())?;
        Ok(self.indices.into_vec().into_iter().zip(values).collect())
    }

    /// Reverses [`from_column`](Self::from_column), for a table with `rows` rows.
    pub(super) fn into_column(self, rows: usize) -> Result<Vec<Option<f64>>, RecordError> {
        let mut column = vec![None; rows];
        for (index, value) in self.into_pairs()? {
            let out_of_range = || RecordError::Malformed(format!("index {index} of {rows} items"));
            *column.get_mut(index as usize).ok_or_else(out_of_range)? = Some(value);
        }
        Ok(column)
    }
}

impl FromIterator<(u32, f64)> for IndexedValues {
    fn from_iter<Pairs: IntoIterator<Item = (u32, f64)>>(pairs: Pairs) -> Self {
        let (indices, values): (Vec<u32>, Vec<f64>) = pairs.into_iter().unzip();
        Self { indices: Array(indices.into()), values: Array(values.into()) }
    }
}

/// A duration. One of more than 584 years is stored as that.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Nanoseconds(u64);

impl From<Duration> for Nanoseconds {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
    }
}

impl From<Nanoseconds> for Duration {
    fn from(Nanoseconds(nanoseconds): Nanoseconds) -> Self {
        Self::from_nanos(nanoseconds)
    }
}

/// Parses the name of a method, or of another choice.
pub(super) fn parse_name<T: FromStr<Err: Display>>(name: &str) -> Result<T, RecordError> {
    name.parse().map_err(RecordError::malformed)
}
