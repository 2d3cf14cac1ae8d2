//! Lines and words of a Matrix Market text, with their places for errors.

use super::MatrixMarketError;
use super::signatures::reject_other_formats;
use std::io::{BufRead, Read};

/// The standard allows 1,024 characters a line; comments are sometimes longer.
const MAX_LINE_BYTES: usize = 1 << 16;
/// What Windows programs put before a text in UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Of an unexpected word, shown in an error.
const MAX_FOUND_CHARS: usize = 40;

/// Reads line by line into one buffer.
pub(super) struct LineReader<R> {
    input: R,
    buffer: Vec<u8>,
    line_number: usize,
    /// The line in the buffer was looked at but not taken.
    peeked: bool,
}

impl<R: BufRead> LineReader<R> {
    pub fn new(input: R) -> Self {
        Self { input, buffer: Vec::with_capacity(128), line_number: 0, peeked: false }
    }

    /// Number of the line read last.
    pub fn line_number(&self) -> usize {
        self.line_number
    }

    /// False at the end of the text.
    fn advance(&mut self) -> Result<bool, MatrixMarketError> {
        if std::mem::take(&mut self.peeked) {
            return Ok(true);
        }
        self.buffer.clear();
        let mut bounded = self.input.by_ref().take(MAX_LINE_BYTES as u64 + 1);
        let read = bounded.read_until(b'\n', &mut self.buffer).map_err(|error| {
            MatrixMarketError::Io { line: self.line_number + 1, message: error.to_string() }
        })?;
        if read == 0 {
            return Ok(false);
        }
        self.line_number += 1;
        if self.line_number == 1 {
            if self.buffer.starts_with(BYTE_ORDER_MARK) {
                self.buffer.drain(..BYTE_ORDER_MARK.len());
            }
            reject_other_formats(&self.buffer)?;
        }
        if read > MAX_LINE_BYTES {
            return Err(too_long(self.line_number));
        }
        while let [rest @ .., b'\n' | b'\r'] = &self.buffer[..] {
            let length = rest.len();
            self.buffer.truncate(length);
        }
        Ok(true)
    }

    /// The line read last.
    pub fn line(&self) -> Line<'_> {
        Line { bytes: &self.buffer, pos: 0, token_start: 0, line_number: self.line_number }
    }

    /// Looks at the first line without taking it.
    pub fn starts_with_banner(&mut self) -> Result<bool, MatrixMarketError> {
        self.peeked = self.advance()?;
        let token = self.line().next_token().to_ascii_lowercase();
        // Some programs write one `%`, which SciPy takes, too.
        Ok(token == b"%%matrixmarket" || token == b"%matrixmarket")
    }

    /// The next line, whatever it holds.
    pub fn next_raw(&mut self) -> Result<Option<Line<'_>>, MatrixMarketError> {
        Ok(self.advance()?.then(|| self.line()))
    }

    /// The next line that is neither blank nor a comment.
    pub fn next_line(&mut self) -> Result<Option<Line<'_>>, MatrixMarketError> {
        self.next_uncommented(b"%")
    }

    /// As [`Self::next_line`], where `#` opens a comment, too.
    pub fn next_plain_line(&mut self) -> Result<Option<Line<'_>>, MatrixMarketError> {
        self.next_uncommented(b"%#")
    }

    fn next_uncommented(
        &mut self,
        comment_markers: &[u8],
    ) -> Result<Option<Line<'_>>, MatrixMarketError> {
        while self.advance()? {
            let first = self.buffer.iter().find(|byte| !byte.is_ascii_whitespace());
            if first.is_some_and(|byte| !comment_markers.contains(byte)) {
                return Ok(Some(self.line()));
            }
        }
        Ok(None)
    }

    /// Reads about `bytes` of whole lines into `block`, which is empty at the end of the text. They are not
    /// yet counted: see [`Self::count_block`].
    ///
    /// # Errors
    /// [`MatrixMarketError::Io`], where the lines before the one that broke off are in `block` all the same.
    pub fn next_block(
        &mut self,
        block: &mut Vec<u8>,
        bytes: usize,
    ) -> Result<(), MatrixMarketError> {
        block.clear();
        let read = self.input.by_ref().take(bytes as u64).read_to_end(block).and_then(|_| {
            match block.last() {
                None | Some(b'\n') => Ok(0),
                // A line that is not at its end by then is refused for its length.
                Some(_) => {
                    let mut bounded = self.input.by_ref().take(MAX_LINE_BYTES as u64 + 1);
                    bounded.read_until(b'\n', block)
                }
            }
        });
        read.map(drop).map_err(|error| {
            block.truncate(memchr::memrchr(b'\n', block).map_or(0, |pos| pos + 1));
            let line = self.line_number + memchr::memchr_iter(b'\n', block).count() + 1;
            MatrixMarketError::Io { line, message: error.to_string() }
        })
    }

    /// The lines of a block are read.
    pub fn count_block(&mut self, block: &[u8]) {
        let unterminated = block.last().is_some_and(|&byte| byte != b'\n');
        self.line_number += memchr::memchr_iter(b'\n', block).count() + usize::from(unterminated);
    }

    pub fn unsupported(&self, feature: &'static str, hint: &'static str) -> MatrixMarketError {
        MatrixMarketError::Unsupported { line: self.line_number, feature, hint }
    }

    pub fn truncated(
        &self,
        quantity: &'static str,
        expected: usize,
        found: usize,
    ) -> MatrixMarketError {
        MatrixMarketError::Truncated { line: self.line_number, quantity, expected, found }
    }

    pub fn trailing_data(&self, quantity: &'static str, expected: usize) -> MatrixMarketError {
        MatrixMarketError::TrailingData { line: self.line_number, quantity, expected }
    }

    /// Something missed where the text ends.
    pub fn eof_error(&self, expected: String, found: &str) -> MatrixMarketError {
        let line = self.line_number.max(1);
        MatrixMarketError::Syntax { line, column: 1, expected, found: found.to_owned() }
    }
}

/// The lines of a text that is held already.
pub(super) struct ChunkLines<'a> {
    rest: &'a [u8],
    line_number: usize,
}

impl<'a> ChunkLines<'a> {
    /// `lines_before` stand before `text`, which begins with a line.
    pub fn new(text: &'a [u8], lines_before: usize) -> Self {
        Self { rest: text, line_number: lines_before }
    }

    /// The next line that is neither blank nor a comment.
    #[inline]
    pub fn next_line(&mut self) -> Result<Option<Line<'a>>, MatrixMarketError> {
        while !self.rest.is_empty() {
            let end = memchr::memchr(b'\n', self.rest).map_or(self.rest.len(), |pos| pos + 1);
            let (raw_line, rest) = self.rest.split_at(end);
            self.rest = rest;
            self.line_number += 1;
            if raw_line.len() > MAX_LINE_BYTES {
                return Err(too_long(self.line_number));
            }
            let mut bytes = raw_line;
            while let [trimmed @ .., b'\n' | b'\r'] = bytes {
                bytes = trimmed;
            }
            let first = bytes.iter().find(|byte| !byte.is_ascii_whitespace());
            if first.is_some_and(|&byte| byte != b'%') {
                return Ok(Some(Line {
                    bytes,
                    pos: 0,
                    token_start: 0,
                    line_number: self.line_number,
                }));
            }
        }
        Ok(None)
    }
}

fn too_long(line: usize) -> MatrixMarketError {
    let (quantity, found) = ("bytes or more", MAX_LINE_BYTES as u64 + 1);
    MatrixMarketError::TooLarge { line, quantity, found, limit: MAX_LINE_BYTES }
}

/// A line being read word by word.
pub(super) struct Line<'a> {
    bytes: &'a [u8],
    pos: usize,
    /// Where the word read last began.
    token_start: usize,
    line_number: usize,
}

impl<'a> Line<'a> {
    pub fn line_number(&self) -> usize {
        self.line_number
    }

    /// All words up to a comment, wherever reading has come to.
    pub fn tokens(&self) -> impl Iterator<Item = &'a [u8]> {
        let tokens = self.bytes.split(u8::is_ascii_whitespace).filter(|token| !token.is_empty());
        tokens.take_while(|token| token[0] != b'%')
    }

    /// The part of a line with fixed columns that takes `width` bytes from `start`.
    pub fn columns(&self, start: usize, width: usize) -> Self {
        let end = start.saturating_add(width).min(self.bytes.len());
        let pos = start.min(end);
        Line { bytes: &self.bytes[..end], pos, token_start: pos, line_number: self.line_number }
    }

    /// The line as one word.
    pub fn whole_line(&self) -> Self {
        Line {
            bytes: self.bytes,
            pos: self.bytes.len(),
            token_start: 0,
            line_number: self.line_number,
        }
    }

    /// The next word, empty at the end of the line.
    #[inline]
    pub fn next_token(&mut self) -> &'a [u8] {
        let bytes = self.bytes;
        let mut pos = self.pos;
        while pos < bytes.len() && bytes[pos].is_ascii_whitespace() {
            pos += 1;
        }
        self.token_start = pos;
        while pos < bytes.len() && !bytes[pos].is_ascii_whitespace() {
            pos += 1;
        }
        self.pos = pos;
        &bytes[self.token_start..pos]
    }

    /// Which of `choices` (lower case) the next word is.
    pub fn keyword(&mut self, choices: &[&str]) -> Result<usize, MatrixMarketError> {
        let keyword = self.next_token();
        let chosen = choices.iter().position(|name| keyword.eq_ignore_ascii_case(name.as_bytes()));
        chosen.ok_or_else(|| {
            let names: Vec<String> = choices.iter().map(|name| format!("`{name}`")).collect();
            self.syntax_error(names.join(" or "))
        })
    }

    /// A count that must not exceed `limit`.
    pub fn size(&mut self, label: &'static str, limit: usize) -> Result<usize, MatrixMarketError> {
        let token = self.next_token();
        let Some(size) = parse_unsigned(token) else {
            return Err(self.syntax_error(format!("the number of {label}")));
        };
        match usize::try_from(size) {
            Ok(size) if size <= limit => Ok(size),
            _ => Err(self.too_large(label, size, limit)),
        }
    }

    /// An index from 1 to `bound`, returned from 0.
    #[inline]
    pub fn index(&mut self, label: &str, bound: usize) -> Result<u32, MatrixMarketError> {
        let token = self.next_token();
        match parse_unsigned(token) {
            Some(index) if index >= 1 && index <= bound as u64 => Ok((index - 1) as u32),
            Some(0) => {
                let expected = format!("a {label} index between 1 and {bound}, counted from 1");
                Err(self.syntax_error(expected))
            }
            _ => Err(self.syntax_error(format!("a {label} index between 1 and {bound}"))),
        }
    }

    #[inline]
    pub fn real(&mut self) -> Result<f64, MatrixMarketError> {
        let token = self.next_token();
        let value = std::str::from_utf8(token).ok().and_then(|text| text.parse::<f64>().ok());
        match value.or_else(|| parse_fortran_real(token)) {
            Some(value) if value.is_finite() => Ok(value),
            Some(_) => Err(self.syntax_error("a finite number".to_owned())),
            None => Err(self.syntax_error("a number".to_owned())),
        }
    }

    /// A whole number that f64 holds exactly.
    pub fn integer(&mut self) -> Result<f64, MatrixMarketError> {
        const MAX_EXACT_INTEGER: u64 = 1 << 53;
        let token = self.next_token();
        let value = std::str::from_utf8(token).ok().and_then(|text| text.parse::<i64>().ok());
        match value {
            Some(value) if value.unsigned_abs() <= MAX_EXACT_INTEGER => Ok(value as f64),
            _ => {
                let expected = "an integer of at most 2^53, as the header promises";
                Err(self.syntax_error(expected.to_owned()))
            }
        }
    }

    /// Nothing follows but a comment.
    #[inline]
    pub fn expect_end(&mut self) -> Result<(), MatrixMarketError> {
        match self.next_token() {
            [] | [b'%', ..] => Ok(()),
            _ => Err(self.syntax_error("the end of the line".to_owned())),
        }
    }

    /// The line ended where a word was asked for.
    pub fn is_token_missing(&self) -> bool {
        self.token_start == self.pos
    }

    /// The word read last, for people.
    fn describe_token(&self) -> String {
        match &self.bytes[self.token_start..self.pos] {
            [] => "the end of the line".to_owned(),
            token => {
                let text = String::from_utf8_lossy(token);
                let shown: String = text.chars().take(MAX_FOUND_CHARS).collect();
                let ellipsis = if text.chars().nth(MAX_FOUND_CHARS).is_some() { "…" } else { "" };
                format!("`{}{ellipsis}`", shown.escape_debug())
            }
        }
    }

    /// The word read last is not what was expected.
    pub fn syntax_error(&self, expected: String) -> MatrixMarketError {
        let found = self.describe_token();
        MatrixMarketError::Syntax {
            line: self.line_number,
            column: self.token_start + 1,
            expected,
            found,
        }
    }

    /// The word read last is not what the header promises.
    pub fn header_mismatch(&self, declared: &'static str, hint: &'static str) -> MatrixMarketError {
        let (line, found) = (self.line_number, self.describe_token());
        MatrixMarketError::HeaderMismatch { line, declared, found, hint }
    }

    pub fn too_large(&self, quantity: &'static str, found: u64, limit: usize) -> MatrixMarketError {
        MatrixMarketError::TooLarge { line: self.line_number, quantity, found, limit }
    }

    pub fn unsupported(&self, feature: &'static str, hint: &'static str) -> MatrixMarketError {
        MatrixMarketError::Unsupported { line: self.line_number, feature, hint }
    }
}

/// As Fortran programs write a number: `1.0D+00`, and `1.0+100` where the exponent has three digits.
fn parse_fortran_real(token: &[u8]) -> Option<f64> {
    let mut text = String::with_capacity(token.len() + 1);
    for &byte in token {
        match byte {
            b'D' | b'd' | b'Q' | b'q' => text.push('e'),
            b'+' | b'-' if text.contains('.') && !text.ends_with(['e', 'E']) => {
                text.push('e');
                text.push(char::from(byte));
            }
            _ => text.push(char::from(byte)),
        }
    }
    text.parse().ok()
}

/// Digits only. Saturates, so that a claim of any length is compared with a limit.
#[inline]
pub(super) fn parse_unsigned(token: &[u8]) -> Option<u64> {
    if token.is_empty() {
        return None;
    }
    let mut value = 0u64;
    for &byte in token {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value.saturating_mul(10).saturating_add(u64::from(digit));
    }
    Some(value)
}
