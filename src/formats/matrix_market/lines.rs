//! Line reader and tokenizer for text matrix formats, with positions for error messages.

use std::io::{self, BufRead, Read};

use super::MatrixMarketError;
use crate::{signatures, text};

/// Maximum line length. The standard allows 1,024 characters, but comments are sometimes longer.
const MAX_LINE_BYTES: usize = 1 << 16;
/// Maximum number of characters of an unexpected token to show in an error.
const MAX_FOUND_CHARS: usize = 40;

/// Returns an error if `first_line` identifies an unsupported file format.
fn reject_other_formats(first_line: &[u8]) -> Result<(), MatrixMarketError> {
    // Binary data must not be quoted in an error message.
    let hint = "use a NumPy file, or a Matrix Market or Harwell-Boeing file";
    let binary = first_line.contains(&0).then_some(("a binary file", hint));
    match signatures::recognize(first_line).or(binary) {
        Some((found, hint)) => Err(MatrixMarketError::WrongFormat { found, hint }),
        None => Ok(()),
    }
}

/// A line reader that reuses one buffer.
pub(super) struct LineReader<R> {
    input: text::Reader<R>,
    buffer: Vec<u8>,
    line_number: usize,
    /// Whether the buffered line has been peeked but not consumed.
    peeked: bool,
}

impl<R: BufRead> LineReader<R> {
    pub(crate) fn new(input: R) -> Self {
        let input = text::reader(input);
        Self { input, buffer: Vec::with_capacity(128), line_number: 0, peeked: false }
    }

    /// Returns the 1-based number of the last line read.
    pub(crate) fn line_number(&self) -> usize {
        self.line_number
    }

    /// Reads the next line into the buffer. Returns `false` at the end of the input.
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

    /// Returns the last line read.
    pub(crate) fn line(&self) -> Line<'_> {
        Line { bytes: &self.buffer, pos: 0, token_start: 0, line_number: self.line_number }
    }

    /// Peeks at the first line and returns whether it is a Matrix Market header.
    pub(crate) fn starts_with_banner(&mut self) -> Result<bool, MatrixMarketError> {
        self.peeked = self.advance()?;
        let token = self.line().next_token().to_ascii_lowercase();
        // Some programs write a single `%`, which SciPy also accepts.
        Ok(token == b"%%matrixmarket" || token == b"%matrixmarket")
    }

    /// Returns the next line, even if it is blank or a comment.
    pub(crate) fn next_raw(&mut self) -> Result<Option<Line<'_>>, MatrixMarketError> {
        Ok(self.advance()?.then(|| self.line()))
    }

    /// Returns the next line that is neither blank nor a `%` comment.
    pub(crate) fn next_line(&mut self) -> Result<Option<Line<'_>>, MatrixMarketError> {
        while self.advance()? {
            let first = self.buffer.iter().find(|byte| !byte.is_ascii_whitespace());
            if first.is_some_and(|byte| *byte != b'%') {
                return Ok(Some(self.line()));
            }
        }
        Ok(None)
    }

    /// Reads about `bytes` bytes of whole lines into `block`, which is left empty at the end of the
    /// input. Call [`Self::count_block`] afterward to advance the line number.
    ///
    /// # Errors
    /// Returns [`MatrixMarketError::Io`] if reading fails. `block` then contains the complete lines
    /// read so far.
    pub(crate) fn next_block(
        &mut self,
        block: &mut Vec<u8>,
        bytes: usize,
    ) -> Result<(), MatrixMarketError> {
        block.clear();
        self.read_whole_lines(block, bytes).map_err(|error| {
            block.truncate(memchr::memrchr(b'\n', block).map_or(0, |pos| pos + 1));
            let line = self.line_number + memchr::memchr_iter(b'\n', block).count() + 1;
            MatrixMarketError::Io { line, message: error.to_string() }
        })
    }

    /// Appends `bytes` bytes to `block`, and the rest of the line in which they end.
    fn read_whole_lines(&mut self, block: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
        self.input.by_ref().take(bytes as u64).read_to_end(block)?;
        if block.last().is_some_and(|&byte| byte != b'\n') {
            // If the line exceeds this bound, the parser rejects it as too long.
            let mut bounded = self.input.by_ref().take(MAX_LINE_BYTES as u64 + 1);
            bounded.read_until(b'\n', block)?;
        }
        Ok(())
    }

    /// Advances the line number past the lines in `block`.
    pub(crate) fn count_block(&mut self, block: &[u8]) {
        let unterminated = block.last().is_some_and(|&byte| byte != b'\n');
        self.line_number += memchr::memchr_iter(b'\n', block).count() + usize::from(unterminated);
    }

    pub(crate) fn unsupported(
        &self,
        feature: &'static str,
        hint: &'static str,
    ) -> MatrixMarketError {
        MatrixMarketError::Unsupported { line: self.line_number, feature, hint }
    }

    pub(crate) fn truncated(
        &self,
        quantity: &'static str,
        expected: usize,
        found: usize,
    ) -> MatrixMarketError {
        MatrixMarketError::Truncated { line: self.line_number, quantity, expected, found }
    }

    /// Builds a syntax error for something that is missing at the end of the input.
    pub(crate) fn eof_error(&self, expected: String, found: &str) -> MatrixMarketError {
        let line = self.line_number.max(1);
        MatrixMarketError::Syntax { line, column: 1, expected, found: found.to_owned() }
    }
}

/// A line reader over text that is already in memory.
pub(super) struct ChunkLines<'a> {
    rest: &'a [u8],
    line_number: usize,
}

impl<'a> ChunkLines<'a> {
    /// Creates a reader for `text`, which starts at a line boundary after `lines_before` lines of
    /// input.
    pub(crate) fn new(text: &'a [u8], lines_before: usize) -> Self {
        Self { rest: text, line_number: lines_before }
    }

    /// Returns the next line that is neither blank nor a `%` comment.
    #[inline]
    pub(crate) fn next_line(&mut self) -> Result<Option<Line<'a>>, MatrixMarketError> {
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
    let quantity = "or more bytes";
    let found = MAX_LINE_BYTES as u64 + 1;
    let hint = "write one entry per line, and split long comments";
    MatrixMarketError::TooLarge { line, quantity, found, limit: MAX_LINE_BYTES, hint }
}

/// A cursor over the whitespace-separated tokens of one line.
pub(super) struct Line<'a> {
    bytes: &'a [u8],
    pos: usize,
    /// Byte offset of the last token read.
    token_start: usize,
    line_number: usize,
}

impl<'a> Line<'a> {
    pub(crate) fn line_number(&self) -> usize {
        self.line_number
    }

    /// Iterates over all tokens before any comment, regardless of the cursor position.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &'a [u8]> {
        let tokens = self.bytes.split(u8::is_ascii_whitespace).filter(|token| !token.is_empty());
        tokens.take_while(|token| token[0] != b'%')
    }

    /// Returns a cursor over the fixed-width field of `width` bytes at offset `start`.
    pub(crate) fn columns(&self, start: usize, width: usize) -> Self {
        let end = start.saturating_add(width).min(self.bytes.len());
        let pos = start.min(end);
        Line { bytes: &self.bytes[..end], pos, token_start: pos, line_number: self.line_number }
    }

    /// Returns a cursor whose last token is the whole line, for use in error messages.
    pub(crate) fn whole_line(&self) -> Self {
        Line {
            bytes: self.bytes,
            pos: self.bytes.len(),
            token_start: 0,
            line_number: self.line_number,
        }
    }

    /// Returns the next token, or an empty slice at the end of the line.
    #[inline]
    pub(crate) fn next_token(&mut self) -> &'a [u8] {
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

    /// Matches the next token against the names in `choices`, ignoring case, and returns the value
    /// that belongs to the match.
    pub(crate) fn keyword<T: Copy>(
        &mut self,
        choices: &[(&str, T)],
    ) -> Result<T, MatrixMarketError> {
        let token = self.next_token();
        for &(name, value) in choices {
            if token.eq_ignore_ascii_case(name.as_bytes()) {
                return Ok(value);
            }
        }
        let names: Vec<String> = choices.iter().map(|(name, _)| format!("`{name}`")).collect();
        Err(self.syntax_error(names.join(" or ")))
    }

    /// Parses the next token as a count of at most `limit`.
    pub(crate) fn size(
        &mut self,
        label: &'static str,
        limit: usize,
    ) -> Result<usize, MatrixMarketError> {
        let token = self.next_token();
        let Some(size) = parse_unsigned(token) else {
            return Err(self.syntax_error(format!("the number of {label} (digits only)")));
        };
        match usize::try_from(size) {
            Ok(size) if size <= limit => Ok(size),
            _ => Err(self.too_large(label, size, limit)),
        }
    }

    /// Parses the next token as a 1-based index of at most `bound`, and returns it 0-based.
    #[inline]
    pub(crate) fn index(&mut self, label: &str, bound: usize) -> Result<u32, MatrixMarketError> {
        let token = self.next_token();
        match parse_unsigned(token) {
            Some(index) if index >= 1 && index <= bound as u64 => Ok((index - 1) as u32),
            Some(0) => {
                let expected =
                    format!("a {label} index between 1 and {bound} (indices are 1-based)");
                Err(self.syntax_error(expected))
            }
            _ => Err(self.syntax_error(format!("a {label} index between 1 and {bound}"))),
        }
    }

    #[inline]
    pub(crate) fn real(&mut self) -> Result<f64, MatrixMarketError> {
        let token = self.next_token();
        let value = std::str::from_utf8(token).ok().and_then(|text| text.parse::<f64>().ok());
        match value.or_else(|| parse_fortran_real(token)) {
            Some(value) if value.is_finite() => Ok(value),
            Some(_) => Err(self.syntax_error("a finite number".to_owned())),
            None => Err(self.syntax_error("a number such as -1.5e3".to_owned())),
        }
    }

    /// Parses the next token as an integer that `f64` represents exactly.
    pub(crate) fn integer(&mut self) -> Result<f64, MatrixMarketError> {
        const MAX_EXACT_INTEGER: u64 = 1 << 53;
        let token = self.next_token();
        let value = std::str::from_utf8(token).ok().and_then(|text| text.parse::<i64>().ok());
        match value {
            Some(value) if value.unsigned_abs() <= MAX_EXACT_INTEGER => Ok(value as f64),
            _ => {
                let expected =
                    "an integer of magnitude at most 2^53 (the header declares `integer`)";
                Err(self.syntax_error(expected.to_owned()))
            }
        }
    }

    /// Checks that the rest of the line is empty or a comment.
    #[inline]
    pub(crate) fn expect_end(&mut self) -> Result<(), MatrixMarketError> {
        match self.next_token() {
            [] | [b'%', ..] => Ok(()),
            _ => Err(self.syntax_error(
                "the end of the line (remove the extra text, or correct the header)".to_owned(),
            )),
        }
    }

    /// Returns whether the line ended where a token was expected.
    pub(crate) fn is_token_missing(&self) -> bool {
        self.token_start == self.pos
    }

    pub(crate) fn last_token(&self) -> &'a [u8] {
        &self.bytes[self.token_start..self.pos]
    }

    /// Formats the last token for an error message.
    fn describe_token(&self) -> String {
        match self.last_token() {
            [] => "the end of the line".to_owned(),
            token => {
                let text = String::from_utf8_lossy(token);
                let shown: String = text.chars().take(MAX_FOUND_CHARS).collect();
                let ellipsis = if text.chars().nth(MAX_FOUND_CHARS).is_some() { "…" } else { "" };
                format!("`{}{ellipsis}`", shown.escape_debug())
            }
        }
    }

    /// Builds a syntax error that reports the token just read, and `expected` in its place.
    pub(crate) fn syntax_error(&self, expected: String) -> MatrixMarketError {
        let found = self.describe_token();
        MatrixMarketError::Syntax {
            line: self.line_number,
            column: self.token_start + 1,
            expected,
            found,
        }
    }

    /// Builds a syntax error for a file of unknown format. It may hold secrets, so it is not quoted.
    pub(crate) fn unquoted_error(&self, expected: &str) -> MatrixMarketError {
        let line = self.line_number;
        let column = self.token_start + 1;
        MatrixMarketError::Syntax {
            line,
            column,
            expected: expected.to_owned(),
            found: "other text".to_owned(),
        }
    }

    /// Builds an error that reports the token just read as contradicting what the header
    /// `declared`.
    pub(crate) fn header_mismatch(
        &self,
        declared: &'static str,
        hint: &'static str,
    ) -> MatrixMarketError {
        let line = self.line_number;
        let found = self.describe_token();
        MatrixMarketError::HeaderMismatch { line, declared, found, hint }
    }

    pub(crate) fn too_large(
        &self,
        quantity: &'static str,
        found: u64,
        limit: usize,
    ) -> MatrixMarketError {
        let hint = "correct the declared size, or use a smaller matrix";
        MatrixMarketError::TooLarge { line: self.line_number, quantity, found, limit, hint }
    }

    pub(crate) fn unsupported(
        &self,
        feature: &'static str,
        hint: &'static str,
    ) -> MatrixMarketError {
        MatrixMarketError::Unsupported { line: self.line_number, feature, hint }
    }
}

/// Parses Fortran notation for reals: `1.0D+00`, or `1.0+100` for a three-digit exponent.
pub(crate) fn parse_fortran_real(token: &[u8]) -> Option<f64> {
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

/// Parses a string of decimal digits. Saturates, so that an arbitrarily large size is reported as
/// exceeding the limit.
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
