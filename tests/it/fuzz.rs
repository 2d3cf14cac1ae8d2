//! A short, deterministic fuzz run of the input decoders. It checks the invariants of the fuzz
//! targets on the saved corpus and on seeded mutations of it.

#[path = "../fuzz/invariants.rs"]
mod invariants;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

const MUTATIONS: usize = 20_000;
const NUMERIC_TOKENS: usize = 14;

/// Tokens that are likely to expose decoder bugs. The first [`NUMERIC_TOKENS`] are numbers.
const TOKENS: [&[u8]; 32] = [
    b"0",
    b"1",
    b"-1",
    b"2",
    b"1e999",
    b"-0.0",
    b"5e-324",
    b"1.7976931348623157e308",
    b"nan",
    b"inf",
    b"4294967295",
    b"4294967296",
    b"18446744073709551616",
    b"1000000000000",
    b"\r\n",
    b"\n",
    b"\n\n",
    b"%",
    b"%%MatrixMarket",
    b"symmetric",
    b"skew-symmetric",
    b"pattern",
    b"array",
    b"complex",
    b"[",
    b"]",
    b"{",
    b"}",
    b",",
    b"null",
    b"\"",
    b"\xff\xfe",
];

struct Mutator {
    rng: ChaCha8Rng,
    corpus: Vec<Vec<u8>>,
}

impl Mutator {
    fn below(&mut self, bound: usize) -> usize {
        (self.rng.next_u64() % bound.max(1) as u64) as usize
    }

    /// Returns a random corpus entry with one to four mutations.
    fn next(&mut self) -> Vec<u8> {
        let chosen = self.below(self.corpus.len());
        let mut bytes = self.corpus[chosen].clone();
        for _ in 0..=self.below(4) {
            self.mutate(&mut bytes);
        }
        bytes
    }

    /// Flips a bit, deletes or repeats a few bytes, truncates, substitutes the tail of another input,
    /// replaces a number, or inserts a token.
    fn mutate(&mut self, bytes: &mut Vec<u8>) {
        let position = self.below(bytes.len() + 1);
        let end = (position + self.below(12)).min(bytes.len());
        match self.below(7) {
            0 if position < bytes.len() => bytes[position] ^= 1 << self.below(8),
            1 => drop(bytes.drain(position..end)),
            2 => {
                let copied = bytes[position..end].to_vec();
                bytes.splice(position..position, copied);
            }
            3 => bytes.truncate(position),
            4 => {
                let other = self.below(self.corpus.len());
                let tail = self.corpus[other].clone();
                let from = self.below(tail.len() + 1);
                bytes.truncate(position);
                bytes.extend_from_slice(&tail[from..]);
            }
            5 => self.replace_number(bytes, position),
            _ => {
                let token = TOKENS[self.below(TOKENS.len())];
                bytes.splice(position..position, token.iter().copied());
            }
        }
    }

    /// Replaces the first number at or after `position` with a numeric token, preserving the
    /// surrounding structure.
    fn replace_number(&mut self, bytes: &mut Vec<u8>, position: usize) {
        let Some(start) = bytes[position..].iter().position(u8::is_ascii_digit) else {
            return;
        };
        let start = position + start;
        let length = bytes[start..].iter().position(|byte| !byte.is_ascii_digit());
        let end = length.map_or(bytes.len(), |length| start + length);
        let token = TOKENS[self.below(NUMERIC_TOKENS)];
        bytes.splice(start..end, token.iter().copied());
    }
}

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let directory = format!("{}/tests/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| std::fs::read(path).unwrap()).collect()
}

/// Runs `decode` on the corpus and its mutations. Asserts that some inputs are accepted and some
/// rejected, because the run would otherwise prove little.
fn fuzz(target: &str, decode: fn(&[u8]) -> bool) {
    let corpus = corpus(target);
    assert!(corpus.len() >= 10, "the corpus of {target} has fewer than 10 inputs");
    let mut accepted = corpus.iter().filter(|bytes| decode(bytes)).count();
    assert!(accepted >= 6, "only {accepted} corpus inputs were accepted");

    let mut mutator = Mutator { rng: ChaCha8Rng::seed_from_u64(1), corpus };
    for _ in 0..MUTATIONS {
        accepted += usize::from(decode(&mutator.next()));
    }
    assert!((MUTATIONS / 50..MUTATIONS).contains(&accepted), "{accepted} accepted");
}

#[test]
fn fuzz_matrix_market_reader() {
    fuzz("matrix_market", invariants::matrix_market);
}

#[test]
fn fuzz_json_system_decoder() {
    fuzz("json_system", invariants::json_system);
}

#[test]
fn fuzz_file_upload() {
    fuzz("upload", invariants::upload);
}

#[test]
fn fuzz_cost_update_parser() {
    fuzz("costs", invariants::costs);
}

#[test]
fn fuzz_authentication() {
    fuzz("access", invariants::access);
}

#[test]
fn fuzz_verify_request_parser() {
    fuzz("verify", invariants::verify);
}

#[test]
fn fuzz_cluster_message_decoder() {
    fuzz("link", invariants::link);
}

/// A change that breaks this test would break rolling upgrades from the versions that send these messages.
#[test]
fn cluster_message_encoding_is_stable() {
    for bytes in corpus("link") {
        let message = weir_swarm::message::Message::from_bytes(&bytes).unwrap();
        assert!(message.to_bytes(usize::MAX) == Some(bytes), "{message:?}");
    }
}
