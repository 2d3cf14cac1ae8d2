//! Random number streams derived from one seed. Each node and purpose has its own stream, so adding
//! a consumer does not change the numbers that others draw.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::NodeId;

/// The root seed of all of a node's random number streams.
#[derive(Debug, Clone)]
pub struct Entropy {
    root: [u8; 32],
    node: NodeId,
}

impl Entropy {
    /// Derives a node's source of randomness from `seed`. The same seed gives the same random
    /// number streams on every machine.
    pub fn seeded(seed: u64, node: NodeId) -> Self {
        Self { root: *blake3::hash(&seed.to_le_bytes()).as_bytes(), node }
    }

    /// Creates a node's source of randomness with an unpredictable seed from the operating system.
    #[allow(
        clippy::disallowed_methods,
        reason = "seeds all random number streams of a production node"
    )]
    pub fn system(node: NodeId) -> Self {
        Self { root: rand::random(), node }
    }

    /// Derives a new random seed for a simulated node that has restarted `restarts` times, so that
    /// it draws different numbers after each restart.
    pub fn for_restart(self, restarts: u64) -> Self {
        match restarts {
            0 => self,
            _ => Self {
                root: *blake3::keyed_hash(&self.root, &restarts.to_le_bytes()).as_bytes(),
                ..self
            },
        }
    }

    /// Returns the random number stream for `purpose`. Every call restarts that stream from its
    /// beginning.
    pub fn stream(&self, purpose: &str) -> ChaCha8Rng {
        let mut hasher = blake3::Hasher::new_keyed(&self.root);
        hasher.update(&self.node.0.to_le_bytes());
        hasher.update(purpose.as_bytes());
        ChaCha8Rng::from_seed(*hasher.finalize().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn streams_are_determined_by_seed_node_and_purpose() {
        let sample = |seed, node, purpose: &str| -> u64 {
            Entropy::seeded(seed, NodeId(node)).stream(purpose).random()
        };
        assert_eq!(sample(7, 0, "session_id"), sample(7, 0, "session_id"));
        assert_ne!(sample(7, 0, "session_id"), sample(8, 0, "session_id"));
        assert_ne!(sample(7, 0, "session_id"), sample(7, 1, "session_id"));
        assert_ne!(sample(7, 0, "session_id"), sample(7, 0, "probe"));
    }
}
