//! Typed identifiers, versions and sequences. Owns what a name may look like; who hands names out
//! is decided elsewhere (`runtime::Entropy` draws session ids, a session counts its own frames).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Names one session: a version 4 UUID, in its hyphenated form on the wire.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
#[schemars(with = "String", extend("format" = "uuid"))]
pub struct SessionId(Uuid);

impl SessionId {
    /// The version 4 UUID made of these 128 random bits.
    pub fn from_random_bits(bits: u128) -> Self {
        Self(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    }

    /// All 128 bits, as [`from_bits`](Self::from_bits) takes them.
    pub fn bits(self) -> u128 {
        self.0.as_u128()
    }

    /// The id of these bits, which were those of one.
    pub fn from_bits(bits: u128) -> Self {
        Self(Uuid::from_u128(bits))
    }

    /// The hyphenated form, written into `place`.
    pub fn hyphenated(self, buffer: &mut [u8; 36]) -> &[u8] {
        self.0.hyphenated().encode_lower(buffer).as_bytes()
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

impl FromStr for SessionId {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Uuid::parse_str(text).map(Self)
    }
}

/// Who sent an update of costs, and its name for it: the same pair is accepted once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpdateSource {
    pub node: String,
    pub key: UpdateKey,
    /// When it was sent by the sender's own clock, in microseconds, where it says so beside an id.
    pub sent_at: Option<i64>,
}

/// A sender's name for one of its updates.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpdateKey {
    Sequence(u64),
    Id(Box<str>),
}

/// Names a feed within its tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(extend("pattern" = "^[A-Za-z0-9_.-]+$", "maxLength" = FeedName::MAX_LEN))]
pub struct FeedName(Arc<str>);

impl FeedName {
    pub const MAX_LEN: usize = 64;

    /// None unless it has 1 to 64 ASCII letters, digits, `_`, `-` or `.`.
    pub fn new(name: &str) -> Option<Self> {
        let is_valid = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it));
        (is_valid && (1..=Self::MAX_LEN).contains(&name.len())).then(|| Self(name.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FeedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Where an update stands in its feed. Positions ascend, but not by one.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct FeedPosition(pub u64);

/// Names one check of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProbeId(pub u64);

impl fmt::Display for ProbeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "probe-{:016x}", self.0)
    }
}

/// Names one node of a swarm. A node alone is number 0.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u16);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node-{}", self.0)
    }
}

/// The public half of an Ed25519 key, by which other nodes know one run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PublicKey(pub [u8; 32]);

/// Names one solver worker of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkerId(pub u16);

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "worker-{}", self.0)
    }
}

/// Names one listener of a session; counts up from 1 within that session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(pub u64);

impl SubscriptionId {
    /// A listener of a session at another node, which alone knows its number.
    pub const RELAYED: Self = Self(0);
}

/// How many accepted changes a state of the system contains. A system starts at version 0.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct SystemVersion(pub u64);

/// Position of a frame in its session's stream; the first frame is 1.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct FrameSequence(pub u64);

impl FrameSequence {
    /// The sequence of the frame after this one.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
