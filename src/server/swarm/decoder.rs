//! A serde deserializer for the MessagePack that `rmp_serde::encode::write_named` writes.
//!
//! The deserializer of `rmp_serde` accepts every encoding for every type, so the compiler makes a
//! copy of it for each of the several hundred types in a message. Here one function reads the
//! bytes, and a struct, a sequence or a field name accepts only the encoding that it is written in.

use rmp::Marker;
use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{
    DeserializeSeed, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

/// Maximum nesting depth of arrays and maps. It is above the depth of any valid message.
const MAX_DEPTH: usize = 32;

/// Decodes the value at the start of `bytes`, using time and memory linear in their length.
pub(crate) fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    T::deserialize(&mut Decoder { rest: bytes, depth: 0 })
}

/// A scalar, or the header of an array or a map with its number of items.
enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Str(&'de str),
    Bytes(&'de [u8]),
    Array(usize),
    Map(usize),
}

struct Decoder<'de> {
    rest: &'de [u8],
    depth: usize,
}

impl<'de> Decoder<'de> {
    fn token(&mut self) -> Result<Token<'de>, Error> {
        let [marker] = self.array()?;
        Ok(match Marker::from_u8(marker) {
            Marker::Null => Token::Nil,
            Marker::False => Token::Bool(false),
            Marker::True => Token::Bool(true),
            Marker::FixPos(value) => Token::Unsigned(value.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(value) => Token::Signed(value.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::Float(f32::from_be_bytes(self.array()?).into()),
            Marker::F64 => Token::Float(f64::from_be_bytes(self.array()?)),
            marker @ (Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32) => {
                Token::Str(str::from_utf8(self.slice(marker)?).map_err(Error::custom)?)
            }
            marker @ (Marker::Bin8 | Marker::Bin16 | Marker::Bin32) => {
                Token::Bytes(self.slice(marker)?)
            }
            marker @ (Marker::FixArray(_) | Marker::Array16 | Marker::Array32) => {
                Token::Array(self.length(marker)?)
            }
            marker @ (Marker::FixMap(_) | Marker::Map16 | Marker::Map32) => {
                Token::Map(self.length(marker)?)
            }
            _ => return Err(expected("a type other than an extension")),
        })
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    fn slice(&mut self, marker: Marker) -> Result<&'de [u8], Error> {
        let length = self.length(marker)?;
        self.rest.split_off(..length).ok_or_else(truncated)
    }

    /// Reads the length of a string, byte array, array or map. Every item takes at least one byte,
    /// so a false length cannot make the caller reserve more than the input justifies.
    fn length(&mut self, marker: Marker) -> Result<usize, Error> {
        let length = match marker {
            Marker::FixStr(length) | Marker::FixArray(length) | Marker::FixMap(length) => {
                length.into()
            }
            Marker::Str8 | Marker::Bin8 => u8::from_be_bytes(self.array()?).into(),
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => {
                u16::from_be_bytes(self.array()?).into()
            }
            _ => u32::from_be_bytes(self.array()?) as usize,
        };
        if length > self.rest.len() { Err(truncated()) } else { Ok(length) }
    }

    fn open_array(&mut self) -> Result<Items<'_, 'de>, Error> {
        match self.token()? {
            Token::Array(length) => self.open(length),
            _ => Err(expected("an array")),
        }
    }

    fn open_map(&mut self) -> Result<Items<'_, 'de>, Error> {
        match self.token()? {
            Token::Map(length) => self.open(length),
            _ => Err(expected("a map")),
        }
    }

    fn open(&mut self, length: usize) -> Result<Items<'_, 'de>, Error> {
        if self.depth == MAX_DEPTH {
            return Err(Error::custom("depth limit exceeded"));
        }
        self.depth += 1;
        Ok(Items { decoder: self, remaining: length })
    }

    fn wide_integer(&mut self) -> Result<[u8; 16], Error> {
        match self.token()? {
            Token::Bytes(bytes) => bytes.try_into().map_err(Error::custom),
            _ => Err(expected("16 bytes")),
        }
    }

    fn name(&mut self) -> Result<&'de str, Error> {
        match self.token()? {
            Token::Str(name) => Ok(name),
            _ => Err(expected("a name")),
        }
    }
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Str(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::Array(length) => self.open(length)?.visit_seq(visitor),
            Token::Map(length) => self.open(length)?.visit_map(visitor),
        }
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(u128::from_be_bytes(self.wide_integer()?))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(i128::from_be_bytes(self.wide_integer()?))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let Some(rest) = self.rest.strip_prefix(&[Marker::Null.to_u8()]) {
            self.rest = rest;
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.name()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.open_array()?.visit_seq(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.open_map()?.visit_map(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.open_array()?.close()?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    /// A unit variant is its name. Any other variant is a map from its name to its content.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (name, contents) = match self.token()? {
            Token::Str(name) => (name, 0),
            Token::Map(1) => (self.name()?, 1),
            _ => return Err(expected("a variant")),
        };
        let mut content = self.open(contents)?;
        let value = visitor.visit_enum(Variant { name, content: &mut content })?;
        content.close()?;
        Ok(value)
    }
}

/// The unread elements of an array, or entries of a map.
struct Items<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    remaining: usize,
}

impl<'de> Items<'_, 'de> {
    fn visit_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_seq(&mut self)?;
        self.close()?;
        Ok(value)
    }

    fn visit_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_map(&mut self)?;
        self.close()?;
        Ok(value)
    }

    /// Returns the decoder at the next item, if there is one.
    fn advance(&mut self) -> Option<&mut Decoder<'de>> {
        self.remaining = self.remaining.checked_sub(1)?;
        Some(self.decoder)
    }

    fn close(self) -> Result<(), Error> {
        self.decoder.depth -= 1;
        if self.remaining == 0 { Ok(()) } else { Err(expected("fewer items")) }
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        match self.advance() {
            Some(decoder) => Ok(Some(seed.deserialize(decoder)?)),
            None => Ok(None),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }
}

/// A variant of an enum. Its content has one item, or none for a unit variant.
struct Variant<'b, 'a, 'de> {
    name: &'de str,
    content: &'b mut Items<'a, 'de>,
}

impl<'b, 'de> Variant<'b, '_, 'de> {
    fn content(self) -> Result<&'b mut Decoder<'de>, Error> {
        self.content.advance().ok_or_else(|| expected("the content of a variant"))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let variant = seed.deserialize(BorrowedStrDeserializer::new(self.name))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_map(visitor)
    }
}

fn expected(what: &str) -> Error {
    Error::custom(format_args!("expected {what}"))
}

fn truncated() -> Error {
    expected("more bytes")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use serde::Serialize;
    use serde::de::IgnoredAny;
    use serde_bytes::ByteBuf;

    use super::*;

    /// Has every type of serde's data model. Floats are compared by their encodings.
    #[derive(Debug, Clone, Serialize, Deserialize)]
    enum Sample {
        Unit,
        Units((), UnitStruct),
        Scalars(Scalars),
        Text { text: String, letter: char },
        Bytes(ByteBuf),
        Optional(Option<Box<Sample>>),
        List(Vec<Sample>),
        Map(BTreeMap<i32, Sample>),
        Flattened(Flattened),
    }

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct UnitStruct;

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Scalars(bool, u8, i16, u64, i64, u128, i128, f32, f64);

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        tagged: Tagged,
    }

    #[derive(Debug, Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Value { value: Newtype },
    }

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Newtype(i64);

    fn sample() -> impl Strategy<Value = Sample> {
        // The shift gives integers of every encoded width.
        let integer = || (any::<i64>(), 0..64).prop_map(|(value, shift)| value >> shift);
        let scalars = (integer(), any::<u128>(), any::<f64>()).prop_map(|(small, wide, real)| {
            Sample::Scalars(Scalars(
                small < 0,
                small as u8,
                small as i16,
                small as u64,
                small,
                wide,
                wide as i128,
                real as f32,
                real,
            ))
        });
        let leaf = prop_oneof![
            Just(Sample::Unit),
            Just(Sample::Units((), UnitStruct)),
            scalars,
            (".{0,100}", any::<char>()).prop_map(|(text, letter)| Sample::Text { text, letter }),
            vec(any::<u8>(), 0..300).prop_map(|bytes| Sample::Bytes(bytes.into())),
            integer().prop_map(|value| {
                Sample::Flattened(Flattened { tagged: Tagged::Value { value: Newtype(value) } })
            }),
        ];
        leaf.prop_recursive(3, 40, 20, |inner| {
            prop_oneof![
                proptest::option::of(inner.clone().prop_map(Box::new)).prop_map(Sample::Optional),
                vec(inner.clone(), 0..20).prop_map(Sample::List),
                btree_map(any::<i32>(), inner, 0..20).prop_map(Sample::Map),
            ]
        })
    }

    fn encode(value: &impl Serialize) -> Vec<u8> {
        rmp_serde::to_vec_named(value).unwrap()
    }

    proptest! {
        #[test]
        fn decodes_what_the_encoder_writes(sample in sample()) {
            let bytes = encode(&sample);
            let decoded: Sample = decode(&bytes).unwrap();
            prop_assert_eq!(encode(&decoded), bytes);
        }

        #[test]
        fn truncated_input_is_rejected(sample in sample(), cut: prop::sample::Index) {
            let bytes = encode(&sample);
            prop_assert!(decode::<Sample>(&bytes[..cut.index(bytes.len())]).is_err());
        }

        #[test]
        fn accepted_damage_is_read_as_rmp_serde_reads_it(
            sample in sample(),
            position: prop::sample::Index,
            byte: u8,
        ) {
            let mut bytes = encode(&sample);
            *position.get_mut(&mut bytes) = byte;
            if let Ok(decoded) = decode::<Sample>(&bytes) {
                let expected: Sample = rmp_serde::from_slice(&bytes).unwrap();
                prop_assert_eq!(format!("{decoded:?}"), format!("{expected:?}"));
            }
        }
    }

    #[test]
    fn lengths_of_32_bits_are_read() {
        let length = 1 << 16;
        let map: BTreeMap<usize, bool> = (0..length).map(|key| (key, true)).collect();
        let long = ("x".repeat(length), ByteBuf::from(vec![7; length]), vec![-1; length], map);
        assert!(decode(&encode(&long)) == Ok(long));
    }

    #[test]
    fn surplus_elements_are_rejected() {
        assert!(decode::<(u8, u8)>(&encode(&[1, 2, 3])).is_err());
    }

    #[test]
    fn nesting_is_limited_in_unknown_fields_too() {
        let nested = |depth| [vec![Marker::FixArray(1).to_u8(); depth], vec![0]].concat();
        assert!(decode::<IgnoredAny>(&nested(MAX_DEPTH)).is_ok());
        assert!(decode::<IgnoredAny>(&nested(MAX_DEPTH + 1)).is_err());
    }
}
