//! Fast parsing of numeric arrays directly into their destination.

use super::error::{FieldError, SyntaxError};
use super::number::NumberToken;
use super::reader::{JsonReader, ValueKind, truncate};

const FINITE: &str = "a finite number";

impl<'a> JsonReader<'a> {
    /// Reads an array of finite numbers. Each invalid item is recorded as a field error and read
    /// as 0. Returns `None` if the value is not an array.
    pub fn numbers(&mut self) -> Result<Option<Vec<f64>>, SyntaxError> {
        let mut list = Vec::with_capacity(self.estimate_array_len());
        let count = self.read_number_array(FINITE, finite, |_, value| list.push(value))?;
        Ok(count.map(|_| list))
    }

    /// Reads an array of finite numbers and passes the position and value of each nonzero to
    /// `emit`. Returns the length of the array, including zeros, or `None` if the value is not an
    /// array. Invalid items are recorded as field errors.
    pub fn nonzeros(
        &mut self,
        mut emit: impl FnMut(usize, f64),
    ) -> Result<Option<usize>, SyntaxError> {
        self.read_number_array(FINITE, finite, |position, value| {
            if value != 0.0 {
                emit(position, value);
            }
        })
    }

    /// Reads an array of 32-bit indices. Each invalid item is recorded as a field error and read
    /// as 0. Returns `None` if the value is not an array.
    pub fn indices(&mut self) -> Result<Option<Vec<u32>>, SyntaxError> {
        let mut list = Vec::with_capacity(self.estimate_array_len());
        let expected = "an integer from 0 to 4294967295";
        let to_index = |token: NumberToken<'a>| u32::try_from(token.to_u64()?).ok();
        let count = self.read_number_array(expected, to_index, |_, index| list.push(index))?;
        Ok(count.map(|_| list))
    }

    /// Reads an array with `read_item`. Returns `None` if the value is not an array.
    pub fn items<T>(
        &mut self,
        mut read_item: impl FnMut(&mut Self) -> Result<T, SyntaxError>,
    ) -> Result<Option<Vec<T>>, SyntaxError> {
        let mut list = vec![];
        let is_array =
            self.array("an array", |reader, _| read_item(reader).map(|item| list.push(item)))?;
        Ok(is_array.then_some(list))
    }

    /// Returns whether the next value is an array in which a string precedes the first `]`.
    pub fn is_array_with_string(&mut self) -> bool {
        self.skip_whitespace();
        let text = self.rest().as_bytes();
        text.first() == Some(&b'[')
            && memchr::memchr2(b']', b'"', text).is_some_and(|found| text[found] == b'"')
    }

    /// Estimates the length of the next array by counting commas. The estimate is exact for an
    /// array of numbers, and at most about half the array's size in bytes. Preallocating avoids
    /// regrowth, which leaves behind as much memory as the final vector uses.
    fn estimate_array_len(&mut self) -> usize {
        self.skip_whitespace();
        let text = self.rest().as_bytes();
        if text.first() != Some(&b'[') {
            return 0;
        }
        let list = &text[..memchr::memchr(b']', text).unwrap_or(text.len())];
        (memchr::memchr_iter(b',', list).count() + 1).min(list.len() / 2 + 1)
    }

    /// Passes each item of an array to `emit`, and returns the array's length. An item that cannot
    /// be converted is recorded as a field error and emitted as the default value.
    #[inline(always)]
    fn read_number_array<T: Default>(
        &mut self,
        expected: &str,
        convert: impl Fn(NumberToken<'a>) -> Option<T>,
        mut emit: impl FnMut(usize, T),
    ) -> Result<Option<usize>, SyntaxError> {
        if self.peek()? != ValueKind::Array {
            self.type_mismatch("an array")?;
            return Ok(None);
        }
        self.pos += 1;
        self.skip_whitespace();
        if self.peek_byte() == Some(b']') {
            self.pos += 1;
            return Ok(Some(0));
        }
        let mut position = 0;
        loop {
            self.skip_whitespace();
            match self.number_token() {
                Some(token) => {
                    self.pos += token.text().len();
                    let value = convert(token).unwrap_or_else(|| {
                        self.push_error_at(position, expected, truncate(token.text()));
                        T::default()
                    });
                    emit(position, value);
                }
                None => {
                    self.with_segment(position, |reader| reader.type_mismatch(expected))?;
                    emit(position, T::default());
                }
            }
            position += 1;
            self.skip_whitespace();
            match self.peek_byte() {
                Some(b',') => self.pos += 1,
                Some(b']') => break,
                _ => return Err(self.unexpected("`,` or `]` after an array item")),
            }
        }
        self.pos += 1;
        Ok(Some(position))
    }

    fn push_error_at(&mut self, position: usize, expected: &str, found: String) {
        let pointer = format!("{}/{position}", self.pointer());
        self.errors.push(FieldError { pointer, expected: expected.to_owned(), found });
    }
}

fn finite(token: NumberToken<'_>) -> Option<f64> {
    let value = token.to_f64();
    value.is_finite().then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_zeros_are_counted_but_not_stored() {
        let mut reader = JsonReader::new("[0, 1.5, -0.0, -2, 0e9]", "");
        let mut nonzeros = vec![];
        let count = reader.nonzeros(|position, value| nonzeros.push((position, value))).unwrap();
        assert_eq!((count, nonzeros), (Some(5), vec![(1, 1.5), (3, -2.0)]));
    }
}
