//! [`ClaimValue`]: what an access file has for one of the `required_claims`.

use std::fmt;

use serde::Deserialize;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserializer, Error, SeqAccess, Visitor};
use serde_json::Value;

/// A scalar or a list, before it is validated.
///
/// Unlike a plain [`Value`], it takes an integer beyond 64 bits. Google's `sub` is one if its quotes are
/// missing, and the error must then name the claim and ask for them.
#[derive(Debug)]
pub(super) struct ClaimValue(pub Value);

impl<'de> Deserialize<'de> for ClaimValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ClaimVisitor).map(Self)
    }
}

struct ClaimVisitor;

impl<'de> Visitor<'de> for ClaimVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string (with a number in quotes), a boolean, or a list of them")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u128<E: Error>(self, number: u128) -> Result<Value, E> {
        Ok((number as f64).into())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Value, A::Error> {
        let items = Vec::<ClaimValue>::deserialize(SeqAccessDeserializer::new(list))?;
        Ok(items.into_iter().map(|ClaimValue(item)| item).collect())
    }
}
