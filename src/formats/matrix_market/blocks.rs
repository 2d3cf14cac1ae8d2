//! Parallel parsing of the data lines that follow the size line.
//!
//! The input is read in blocks, and each block is split at line boundaries into chunks that are
//! parsed in parallel. The result, including the first error and its position, is that of a
//! sequential parser, regardless of the thread count.

use std::io::BufRead;

use rayon::prelude::*;

use super::lines::{ChunkLines, Line, LineReader};
use super::{MatrixMarketError, Triplets};

/// Bytes of text buffered at a time. The parsed chunks can need up to eight times as much memory
/// until they are concatenated.
const BLOCK_BYTES: usize = 2 << 20;
/// Bytes of text per parallel task. Smaller chunks are not worth waking another thread for.
const CHUNK_BYTES: usize = 128 << 10;

/// The matrix entries or vector values parsed from consecutive lines of a file. Parts that were
/// parsed in parallel are appended in file order.
pub(super) trait Records: Default + Send {
    fn append(&mut self, other: Self);
}

impl Records for Vec<f64> {
    fn append(&mut self, mut other: Self) {
        Vec::append(self, &mut other);
    }
}

impl Records for Triplets {
    fn append(&mut self, mut other: Self) {
        self.rows.append(&mut other.rows);
        self.cols.append(&mut other.cols);
        self.values.append(&mut other.values);
        self.above.append(&mut other.above);
    }
}

/// Parses the rest of the input, which must contain exactly `expected` data lines. Skips blank
/// lines and comments.
///
/// # Errors
/// Returns the first error in the input, with its line number. `quantity` names the records in the
/// error for too few or too many lines.
pub(super) fn read_records<R: BufRead, G: Records>(
    lines: &mut LineReader<R>,
    quantity: &'static str,
    expected: usize,
    parse_record: impl Fn(&mut Line<'_>, &mut G) -> Result<(), MatrixMarketError> + Sync,
) -> Result<G, MatrixMarketError> {
    let mut records = G::default();
    let mut found = 0;
    let mut block = Vec::new();

    loop {
        let read_result = lines.next_block(&mut block, BLOCK_BYTES);
        let chunks = split_chunks(&block, lines.line_number());
        let read = |chunk: &Chunk<'_>, remaining: usize| {
            let trailing_data = |line| MatrixMarketError::TrailingData { line, quantity, expected };
            chunk.read(remaining, &parse_record, trailing_data)
        };
        let remaining = expected - found;
        let results: Vec<_> = match chunks.len() {
            0 | 1 => chunks.iter().map(|chunk| read(chunk, remaining)).collect(),
            _ => chunks.par_iter().map(|chunk| read(chunk, remaining)).collect(),
        };

        for (chunk, result) in chunks.iter().zip(results) {
            let remaining = expected - found;
            // Reparse with the exact remaining count, because surplus lines may precede the error
            // that was found.
            let (chunk_records, count) = match result {
                Ok((chunk_records, count)) if count <= remaining => (chunk_records, count),
                Ok(_) | Err(_) => read(chunk, remaining)?,
            };
            records.append(chunk_records);
            found += count;
        }

        lines.count_block(&block);
        read_result?;
        if block.is_empty() {
            break;
        }
    }

    if found == expected { Ok(records) } else { Err(lines.truncated(quantity, expected, found)) }
}

/// A run of whole lines of a Matrix Market file that one parallel task parses.
struct Chunk<'a> {
    text: &'a [u8],
    /// Number of lines in the file before this chunk of text, so that errors report the right line
    /// number.
    lines_before: usize,
}

impl Chunk<'_> {
    /// Parses the data lines in this chunk of a Matrix Market file, and returns their values and
    /// their count. Fails if there are more than `remaining`.
    fn read<G: Records>(
        &self,
        remaining: usize,
        parse_record: impl Fn(&mut Line<'_>, &mut G) -> Result<(), MatrixMarketError>,
        trailing_data: impl Fn(usize) -> MatrixMarketError,
    ) -> Result<(G, usize), MatrixMarketError> {
        let mut lines = ChunkLines::new(self.text, self.lines_before);
        let mut records = G::default();
        let mut count = 0;
        while let Some(mut line) = lines.next_line()? {
            if count == remaining {
                return Err(trailing_data(line.line_number()));
            }
            parse_record(&mut line, &mut records)?;
            count += 1;
        }
        Ok((records, count))
    }
}

/// Splits a buffered block of text at line boundaries into chunks that can be parsed in parallel.
fn split_chunks(block: &[u8], lines_before: usize) -> Vec<Chunk<'_>> {
    let mut chunks = vec![];
    let mut rest = block;
    let mut lines_before = lines_before;
    while !rest.is_empty() {
        let min_len = rest.len().min(CHUNK_BYTES);
        let line_end = memchr::memchr(b'\n', &rest[min_len - 1..]);
        let (text, after) = rest.split_at(line_end.map_or(rest.len(), |index| min_len + index));
        chunks.push(Chunk { text, lines_before });
        lines_before += memchr::memchr_iter(b'\n', text).count();
        rest = after;
    }
    chunks
}
