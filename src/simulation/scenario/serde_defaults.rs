//! Serde helpers that omit default values from scenario files.

use serde::{Serialize, Serializer};

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Serializes only the fields that differ from their defaults.
pub(crate) fn serialize_non_default<T: Default + Serialize, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let to_fields = |value: &T| match serde_json::to_value(value) {
        Ok(serde_json::Value::Object(object)) => Ok(object),
        Ok(other) => Err(serde::ser::Error::custom(format!("expected an object, found {other}"))),
        Err(error) => Err(serde::ser::Error::custom(error)),
    };
    let defaults = to_fields(&T::default())?;
    let mut fields = to_fields(value)?;
    fields.retain(|name, field| defaults.get(name) != Some(field));
    fields.serialize(serializer)
}
