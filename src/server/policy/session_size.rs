//! The size of a live session's data, and the largest size that a node accepts.
//!
//! A size depends only on how many entries, names, keys and reported values there are, never on their
//! values or on the solver's state. It is therefore the same after a restart or an import, and a
//! session that was within the limits before one is within them afterward.

use std::ops::Add;

use weir_solver::advanced::Labels;
use weir_solver::{Network, NetworkEdits};

use crate::admission::{Overload, SESSION_VECTORS};
use crate::idempotency::{ID_BYTES, MIN_IDS};
use crate::reports::ReportVolume;
use crate::request_memory::backup_limit;
use crate::stored_bytes::checkpoint_bytes;

/// The memory of a live system without its factor, and with the vectors of its session.
const MEMORY_PER_ENTRY: u64 = 40;
const MEMORY_PER_ROW: u64 = 68 + 8 * SESSION_VECTORS;

// The request memory for importing one item whose numbers have all their digits. An import reserves
// twice the text, and 24 bytes per number. An export needs less.
const BACKUP_PER_ENTRY: u64 = 128;
const BACKUP_PER_ROW: u64 = 194;
const BACKUP_PER_NODE: u64 = 104;
const BACKUP_PER_EDGE: u64 = 650;
const BACKUP_PER_REPORTED_VALUE: u64 = 520;
// The same per byte of memory. The factor for a network's names, outputs and grounded nodes also
// covers a name in which JSON escapes every character.
const BACKUP_PER_DETAIL_BYTE: u64 = 14;
const BACKUP_PER_KEY_BYTE: u64 = 6;
const BACKUP_PER_REPORT_BYTE: u64 = 4;
const BACKUP_PER_ROUNDING_BYTE: u64 = 5;

// The parts of `Network::memory_bytes` that do not depend on names.
const EDGE_BYTES: u64 = 140;
const LABEL_BYTES: u64 = 44;
const INJECTION_BYTES: u64 = 17;
const GROUND_BYTES: u64 = 24;
/// What `NetworkEdits::added_bytes` counts for the two entries of `A` that a new edge adds.
const EDGE_ENTRY_BYTES: u64 = 24;

/// A generation of update IDs is at least this large, however little memory a node has.
const MIN_GENERATION_IDS: usize = 4_096;

/// What some data of a session costs. The sizes of the parts add up to that of the whole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionSize {
    /// The memory of a checkpoint.
    pub checkpoint_bytes: u64,
    /// The most memory that it takes in a running session, with a checkpoint but without a factor.
    pub memory_bytes: u64,
    /// The most request memory that its export or import takes.
    pub backup_bytes: u64,
}

/// The counts on which the size of a network depends.
struct NetworkVolume {
    bytes: u64,
    /// The part of `bytes` for labels, which the session and its publisher both copy.
    label_bytes: u64,
    /// The part of `bytes` for the text of names, for outputs and for grounded nodes.
    detail_bytes: u64,
    nodes: u64,
    edges: u64,
}

impl SessionSize {
    /// Returns the size of `A`, `b` and `x`.
    pub fn of_matrix(unknowns: usize, nonzeros: usize) -> Self {
        let checkpoint_bytes = checkpoint_bytes(unknowns, nonzeros);
        let rows = unknowns as u64;
        let entries = nonzeros as u64;
        Self {
            checkpoint_bytes,
            memory_bytes: checkpoint_bytes + MEMORY_PER_ENTRY * entries + MEMORY_PER_ROW * rows,
            backup_bytes: BACKUP_PER_ENTRY * entries + BACKUP_PER_ROW * rows,
        }
    }

    /// Returns the size of a system's labels, edges and outputs. O(1).
    pub fn of_network(network: Option<&Network>) -> Self {
        let Some(network) = network else { return Self::default() };
        let bytes = network.memory_bytes();
        let edges = network.edge_count() as u64;
        let labels = network.labels().map_or(0, <[String]>::len) as u64;
        let injections = if network.has_edges() { network.order() as u64 } else { 0 };
        let fixed_bytes = EDGE_BYTES * edges + LABEL_BYTES * labels + INJECTION_BYTES * injections;
        Self::from(NetworkVolume {
            bytes,
            label_bytes: Labels::of(Some(network)).memory_bytes(),
            detail_bytes: bytes.saturating_sub(fixed_bytes),
            nodes: network.order() as u64,
            edges,
        })
    }

    /// Returns the most that `edits` add to a system that gains `positions` unknowns by them.
    pub fn of_network_edits(edits: &NetworkEdits, positions: usize) -> Self {
        let new_edges = edits.structure.add_edges.len();
        let edges = new_edges as u64;
        let nodes = positions as u64;
        let label_text = edits.added_nodes().iter().map(String::len).sum::<usize>() as u64;
        let listed_bytes = edits.added_bytes().saturating_sub(EDGE_ENTRY_BYTES * edges)
            + GROUND_BYTES * edits.structure.ground.len() as u64;
        let network = NetworkVolume {
            bytes: listed_bytes + (LABEL_BYTES + INJECTION_BYTES) * nodes,
            label_bytes: label_text + LABEL_BYTES * nodes,
            detail_bytes: listed_bytes.saturating_sub(EDGE_BYTES * edges),
            nodes,
            edges,
        };
        Self::from(network) + Self::of_matrix(positions, positions + 2 * new_edges)
    }

    /// Returns the size of idempotency keys that take `bytes` of memory.
    pub fn of_keys(bytes: u64) -> Self {
        let backup_bytes = BACKUP_PER_KEY_BYTE * bytes;
        Self { checkpoint_bytes: bytes, memory_bytes: 2 * bytes, backup_bytes }
    }

    /// Returns the size of rounding errors of entries that take `bytes` of memory.
    pub fn of_rounding_errors(bytes: u64) -> Self {
        let backup_bytes = BACKUP_PER_ROUNDING_BYTE * bytes;
        Self { checkpoint_bytes: bytes, memory_bytes: 2 * bytes, backup_bytes }
    }

    /// Returns the size of agents and their reported values.
    pub fn of_reports(ReportVolume { bytes, values }: ReportVolume) -> Self {
        let backup_bytes = BACKUP_PER_REPORT_BYTE * bytes + BACKUP_PER_REPORTED_VALUE * values;
        Self { checkpoint_bytes: bytes, memory_bytes: 2 * bytes, backup_bytes }
    }

    /// Returns the memory that a running session may use without a reservation, for example for the
    /// vectors of an iteration. Only one with a store takes checkpoints.
    pub fn working_bytes(self, is_persisted: bool) -> u64 {
        if is_persisted { self.memory_bytes } else { self.memory_bytes - self.checkpoint_bytes }
    }

    pub fn is_zero(self) -> bool {
        self == Self::default()
    }

    /// Returns by how much this exceeds `other`.
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        Self {
            checkpoint_bytes: self.checkpoint_bytes.saturating_sub(other.checkpoint_bytes),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            backup_bytes: self.backup_bytes.saturating_sub(other.backup_bytes),
        }
    }
}

impl From<NetworkVolume> for SessionSize {
    fn from(network: NetworkVolume) -> Self {
        Self {
            checkpoint_bytes: network.bytes,
            memory_bytes: 2 * (network.bytes + network.label_bytes),
            backup_bytes: BACKUP_PER_NODE * network.nodes
                + BACKUP_PER_EDGE * network.edges
                + BACKUP_PER_DETAIL_BYTE * network.detail_bytes,
        }
    }
}

impl Add for SessionSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            checkpoint_bytes: self.checkpoint_bytes + other.checkpoint_bytes,
            memory_bytes: self.memory_bytes + other.memory_bytes,
            backup_bytes: self.backup_bytes + other.backup_bytes,
        }
    }
}

/// What memory is reserved for. The more a session depends on it, the closer to a limit it may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The most that an update could add. This saves counting what it does add.
    UpperBound,
    /// Entries, nodes, edges, outputs, agents and reported values.
    Data,
    /// The idempotency key of an update that adds nothing else.
    Key,
    /// A step of the solver, or data that a session has already been given.
    Essential,
}

impl Claim {
    /// Returns the part of a limit that this claim must leave free.
    pub fn margin(self, limit_bytes: u64) -> u64 {
        match self {
            Self::UpperBound => limit_bytes / 2,
            Self::Data => limit_bytes / 16,
            Self::Key => limit_bytes / 32,
            Self::Essential => 0,
        }
    }
}

/// The largest live session that a node can run by itself, and back up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeLimits {
    pub memory_bytes: u64,
    pub backup_bytes: u64,
}

impl SizeLimits {
    pub const UNLIMITED: Self = Self { memory_bytes: u64::MAX, backup_bytes: u64::MAX };

    /// Derives the limits from a node's memory for sessions and for requests.
    ///
    /// The default for requests is at least two thirds of that for sessions. An operator who sets
    /// less gives up the backup of the largest sessions, and not the sessions themselves.
    pub fn new(memory_bytes: u64, request_bytes: u64) -> Self {
        Self { memory_bytes, backup_bytes: backup_limit(request_bytes.max(memory_bytes / 3 * 2)) }
    }

    /// Checks that a session of `size` leaves the margin of `claim` within both limits.
    ///
    /// # Errors
    /// Returns the limit that is exceeded. The error is permanent.
    pub fn check(self, size: SessionSize, claim: Claim) -> Result<(), Overload> {
        let limit_bytes = self.memory_bytes;
        let needed_bytes = size.memory_bytes + claim.margin(limit_bytes);
        if needed_bytes > limit_bytes {
            return Err(Overload::Memory { needed_bytes, free_bytes: 0, limit_bytes });
        }

        let limit_bytes = self.backup_bytes;
        let needed_bytes = size.backup_bytes + claim.margin(limit_bytes);
        if needed_bytes > limit_bytes {
            return Err(Overload::Backup { needed_bytes, limit_bytes });
        }
        Ok(())
    }

    /// Returns the most memory that the solver of a session of `size` with `unknowns` can have. That
    /// includes the session's vectors, apart from the subscribers' view of `x`.
    pub fn solver_bytes(self, size: SessionSize, unknowns: usize) -> u64 {
        let vector_bytes = (SESSION_VECTORS - 1) * 8 * unknowns as u64;
        self.memory_bytes.saturating_sub(size.memory_bytes.saturating_sub(vector_bytes))
    }

    /// Returns the number of update IDs in one generation. Two generations take at most half of the
    /// limits, so a session that runs for long does not fill up with IDs.
    pub fn ids_per_generation(self) -> usize {
        let four_ids = SessionSize::of_keys(4 * ID_BYTES);
        let fitting = (self.memory_bytes / four_ids.memory_bytes)
            .min(self.backup_bytes / four_ids.backup_bytes);
        usize::try_from(fitting).unwrap_or(MIN_IDS).clamp(MIN_GENERATION_IDS, MIN_IDS)
    }
}
