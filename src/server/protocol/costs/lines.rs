//! Splits a chunked byte stream into numbered lines of bounded length.

/// Reassembles lines from the chunks of a stream. Lines are numbered from 1; blank lines are
/// counted but not emitted.
#[derive(Debug)]
pub struct LineBuffer {
    max_bytes: usize,
    /// The bytes received since the last newline, buffered until a later chunk completes the line.
    partial: Vec<u8>,
    /// Whether the current line exceeds the limit, in which case its bytes are discarded.
    overflowed: bool,
    /// Number of complete lines read from the byte stream so far, including blank ones.
    line_count: u64,
}

/// One line split from a chunked byte stream, with its line number, and its text unless it was too
/// long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// Line number, starting at 1.
    pub number: u64,
    /// The line without its terminator, or `None` if it exceeded the length limit.
    pub text: Option<&'a [u8]>,
}

impl LineBuffer {
    pub fn new(max_bytes: usize) -> Self {
        Self { max_bytes, partial: vec![], overflowed: false, line_count: 0 }
    }

    /// Returns the number of bytes buffered for the incomplete last line.
    pub fn buffered_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Calls `on_line` for each line that ends in `chunk`. Lines that lie entirely within the chunk
    /// are not copied.
    pub fn feed(&mut self, chunk: &[u8], mut on_line: impl FnMut(Line<'_>)) {
        let mut rest = chunk;
        while let Some(end) = memchr::memchr(b'\n', rest) {
            let text = &rest[..end];
            rest = &rest[end + 1..];
            if self.partial.is_empty() && !self.overflowed {
                self.line_count += 1;
                emit(self.line_count, self.max_bytes, text, &mut on_line);
            } else {
                self.append_partial(text);
                self.finish(&mut on_line);
            }
        }
        self.append_partial(rest);
    }

    /// Emits the last line of the stream if it has no trailing newline.
    pub fn finish(&mut self, mut on_line: impl FnMut(Line<'_>)) {
        if self.partial.is_empty() && !self.overflowed {
            return;
        }
        self.line_count += 1;
        if self.overflowed {
            on_line(Line { number: self.line_count, text: None });
        } else {
            emit(self.line_count, self.max_bytes, &self.partial, &mut on_line);
        }
        self.overflowed = false;
        // Free the buffer instead of clearing it, so that one long line does not pin memory.
        self.partial = vec![];
    }

    fn append_partial(&mut self, text: &[u8]) {
        // Allow one extra byte for a trailing carriage return.
        if self.overflowed || self.partial.len() + text.len() > self.max_bytes + 1 {
            self.overflowed |= !text.is_empty();
            self.partial = vec![];
        } else {
            self.partial.extend_from_slice(text);
        }
    }
}

fn emit(number: u64, max_bytes: usize, text: &[u8], on_line: &mut impl FnMut(Line<'_>)) {
    let text = text.strip_suffix(b"\r").unwrap_or(text);
    if text.len() > max_bytes {
        on_line(Line { number, text: None });
    } else if !text.trim_ascii().is_empty() {
        on_line(Line { number, text: Some(text) });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Lines = Vec<(u64, Option<String>)>;

    fn lines(max_bytes: usize, chunks: &[&[u8]]) -> Lines {
        let mut buffer = LineBuffer::new(max_bytes);
        let mut found = vec![];
        let mut collect = |line: Line<'_>| {
            let text = line.text.map(|text| String::from_utf8_lossy(text).into_owned());
            found.push((line.number, text));
        };
        for chunk in chunks {
            buffer.feed(chunk, &mut collect);
            assert!(buffer.buffered_bytes() <= max_bytes + 1);
        }
        buffer.finish(&mut collect);
        found
    }

    #[test]
    fn line_numbers_include_blank_lines() {
        let found = lines(8, &[b"one\n\n  \r\ntwo\r\nth", b"r", b"ee\n", b"four"]);
        let expected = [(1, "one"), (4, "two"), (5, "three"), (6, "four")];
        assert_eq!(found, expected.map(|(number, text)| (number, Some(text.to_owned()))));
    }

    #[test]
    fn overlong_line_is_reported_and_skipped() {
        let expected = vec![(1, None), (2, Some("short".to_owned())), (3, None)];
        assert_eq!(lines(5, &[b"too long\nshort\nlonger"]), expected);
        assert_eq!(lines(5, &[b"too", b" lo", b"ng", b"\nsho", b"rt\r", b"\nlonger"]), expected);
        assert_eq!(lines(5, &[b"too long", b"\nshort\n", b"longer", b"\n"]), expected);
    }

    proptest! {
        #[test]
        fn lines_are_independent_of_chunk_boundaries(
            text in prop::collection::vec(prop::sample::select(b"ab\n\r ".to_vec()), 0..60),
            splits in prop::collection::vec(0usize..60, 0..6),
        ) {
            let mut splits: Vec<usize> = splits.into_iter().map(|split| split.min(text.len())).collect();
            splits.extend([0, text.len()]);
            splits.sort_unstable();
            let chunks: Vec<&[u8]> = splits.windows(2).map(|split| &text[split[0]..split[1]]).collect();
            prop_assert_eq!(lines(5, &chunks), lines(5, &[&text]));
        }
    }
}
