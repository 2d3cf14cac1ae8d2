//! Parsing of JSON strings, which are borrowed from the input unless they contain escapes.

use std::borrow::Cow;

use super::error::SyntaxError;
use super::reader::JsonReader;

const UNPAIRED_SURROGATE: &str = "unpaired UTF-16 surrogate in a `\\u` escape (write both halves \
                                  of the pair, or the character itself)";

impl<'a> JsonReader<'a> {
    /// Consumes a JSON string and returns its unescaped text. The reader must be at its opening
    /// quote.
    pub(super) fn take_string(&mut self) -> Result<Cow<'a, str>, SyntaxError> {
        self.pos += 1;
        let mut text = Cow::Borrowed("");
        loop {
            let rest = self.rest();
            let plain = rest
                .bytes()
                .position(|byte| byte == b'"' || byte == b'\\' || byte < 0x20)
                .ok_or_else(|| self.syntax_error("unterminated string (add a closing `\"`)"))?;
            text = if text.is_empty() {
                Cow::Borrowed(&rest[..plain])
            } else {
                Cow::Owned(text.into_owned() + &rest[..plain])
            };
            self.pos += plain + 1;
            match rest.as_bytes()[plain] {
                b'"' => return Ok(text),
                b'\\' => text.to_mut().push(self.take_escape()?),
                _ => {
                    // Report the position of the character, which may be a line break.
                    self.pos -= 1;
                    return Err(self.syntax_error(
                        "unescaped control character in a string (use an escape such as `\\n`, or \
                         add the missing closing `\"`)",
                    ));
                }
            }
        }
    }

    fn take_escape(&mut self) -> Result<char, SyntaxError> {
        let escape = self.peek_byte();
        self.pos += 1;
        Ok(match escape {
            Some(quoted @ (b'"' | b'\\' | b'/')) => char::from(quoted),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.take_unicode_escape(),
            _ => {
                self.pos -= 1;
                return Err(
                    self.syntax_error("invalid escape sequence (write `\\\\` for a backslash)")
                );
            }
        })
    }

    fn take_unicode_escape(&mut self) -> Result<char, SyntaxError> {
        let first = self.take_hex4()?;
        if !(0xd800..0xdc00).contains(&first) {
            return char::from_u32(first).ok_or_else(|| self.syntax_error(UNPAIRED_SURROGATE));
        }
        if !self.rest().starts_with("\\u") {
            return Err(self.syntax_error(UNPAIRED_SURROGATE));
        }
        self.pos += 2;
        let second = self.take_hex4()?;
        if !(0xdc00..0xe000).contains(&second) {
            return Err(self.syntax_error(UNPAIRED_SURROGATE));
        }
        let scalar = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
        Ok(char::from_u32(scalar).expect("a surrogate pair encodes a valid scalar value"))
    }

    fn take_hex4(&mut self) -> Result<u32, SyntaxError> {
        let digits = self.text.as_bytes().get(self.pos..self.pos + 4);
        let value = digits.and_then(|digits| {
            digits
                .iter()
                .try_fold(0, |value, &digit| Some(value * 16 + char::from(digit).to_digit(16)?))
        });
        let value = value.ok_or_else(|| {
            self.syntax_error(
                "invalid `\\u` escape (write four hexadecimal digits after `\\u`, or `\\\\` for a \
                 backslash)",
            )
        })?;
        self.pos += 4;
        Ok(value)
    }
}
