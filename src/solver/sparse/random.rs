//! Random distributions for generated systems and updates. All use ChaCha8 explicitly, so a given
//! seed always produces the same system.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// Cumulative probabilities that an R-MAT edge is in the upper left, upper right and lower left
/// quadrant.
const RMAT_CUMULATIVE: [f64; 3] = [0.57, 0.76, 0.95];

/// Returns a uniform random multiple of 2⁻⁵³ in [0, 1).
pub fn uniform(rng: &mut ChaCha8Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
}

/// Returns a uniform random multiple of 2⁻⁵² in [−1, 1).
pub fn uniform_signed(rng: &mut ChaCha8Rng) -> f64 {
    2.0 * uniform(rng) - 1.0
}

/// Returns a uniform random index in `0..count`. The bias is less than `count / 2⁶⁴`.
pub fn uniform_index(rng: &mut ChaCha8Rng, count: usize) -> usize {
    ((u128::from(rng.next_u64()) * count as u128) >> 64) as usize
}

/// Returns a random conductance k/1024, with k uniform in `64..=16384`. Sums of such values are
/// exact.
pub(crate) fn conductance(rng: &mut ChaCha8Rng) -> f64 {
    (64 + uniform_index(rng, 16_321)) as f64 / 1024.0
}

/// Returns a random edge of an R-MAT graph with 2^`scale` nodes.
pub(crate) fn rmat_edge(rng: &mut ChaCha8Rng, scale: u32) -> (usize, usize) {
    let mut from = 0;
    let mut to = 0;
    for _ in 0..scale {
        let draw = uniform(rng);
        let quadrant = RMAT_CUMULATIVE.iter().filter(|&&bound| draw >= bound).count();
        from = 2 * from + quadrant / 2;
        to = 2 * to + quadrant % 2;
    }
    (from, to)
}

/// Returns a vector with entries uniform in [−1, 1), determined by `seed`.
pub fn uniform_vector(length: usize, seed: u64) -> Vec<f64> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    (0..length).map(|_| uniform_signed(&mut rng)).collect()
}
