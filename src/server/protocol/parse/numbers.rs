//! Arrays of numbers that are allocated once.

use std::fmt;
use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::{Deserializer, SeqAccess, Visitor};

// Unlike a `Vec`, this trusts the length that the deserializer has counted. Growing would leave
// behind as much memory as the final vector uses.
#[derive(Debug, Default, JsonSchema)]
#[schemars(inline)]
pub struct Numbers<T>(pub Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Numbers<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(NumbersVisitor(PhantomData))
    }
}

struct NumbersVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for NumbersVisitor<T> {
    type Value = Numbers<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of numbers")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Numbers<T>, A::Error> {
        let length = items.size_hint().unwrap_or(0);
        let mut numbers = vec![];
        while let Some(number) = items.next_element()? {
            if numbers.is_empty() {
                numbers.reserve_exact(length);
            }
            numbers.push(number);
        }
        Ok(Numbers(numbers))
    }
}
