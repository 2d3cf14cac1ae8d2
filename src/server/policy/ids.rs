//! Typed identifiers, versions and sequence numbers.
//!
//! This module defines their formats. They are allocated elsewhere: session IDs come from
//! `runtime::Entropy`, and each session numbers its own frames.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The internal ID of a session: a version 8 UUID that the server assigns and never reuses.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
#[schemars(with = "String", extend("format" = "uuid"))]
pub struct SessionId(Uuid);

impl SessionId {
    /// Creates a version 8 UUID from 128 random bits. The version distinguishes it from the UUIDs
    /// that clients generate as names.
    pub fn from_random_bits(bits: u128) -> Self {
        Self(uuid::Builder::from_custom_bytes(bits.to_be_bytes()).into_uuid())
    }

    /// Returns the UUID as an integer. Inverse of [`from_bits`](Self::from_bits).
    pub fn bits(self) -> u128 {
        self.0.as_u128()
    }

    /// Creates a session ID from exactly these 128 bits, without setting the UUID version.
    pub fn from_bits(bits: u128) -> Self {
        Self(Uuid::from_u128(bits))
    }

    /// Writes the UUID in lowercase hyphenated form (36 ASCII bytes) into `buffer` and returns it.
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

/// The name by which clients address a session: the `session_id` that its creator chose, or its
/// internal ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^[A-Za-z0-9][A-Za-z0-9_.-]*$", "minLength" = 1, "maxLength" = SessionName::MAX_LEN))]
pub struct SessionName([u8; Self::MAX_LEN]);

impl SessionName {
    pub(crate) const MAX_LEN: usize = 64;
    /// The form of a valid name, for error messages.
    pub const EXPECTED: &str = "a UUID, or a name of 1 to 64 ASCII letters, digits, `_`, `-` or `.` \
                                that starts with a letter or digit";

    /// Returns `None` unless `name` has the form that [`EXPECTED`](Self::EXPECTED) describes.
    pub fn new(name: &str) -> Option<Self> {
        let is_valid =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        let mut padded = [0; Self::MAX_LEN];
        padded.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        (is_valid && padded[0].is_ascii_alphanumeric()).then_some(Self(padded))
    }

    pub fn as_str(&self) -> &str {
        let len = self.0.partition_point(|byte| *byte != 0);
        std::str::from_utf8(&self.0[..len]).expect("a name is ASCII")
    }

    /// Returns the internal ID that this name spells, or `None` if it is an alias.
    pub fn as_internal_id(&self) -> Option<SessionId> {
        let uuid = self.as_str().parse::<uuid::fmt::Hyphenated>().ok()?.into_uuid();
        (uuid.get_version_num() == 8).then_some(SessionId(uuid))
    }
}

impl From<SessionId> for SessionName {
    fn from(session: SessionId) -> Self {
        let mut padded = [0; Self::MAX_LEN];
        session.0.hyphenated().encode_lower(&mut padded);
        Self(padded)
    }
}

impl TryFrom<String> for SessionName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        Self::new(&name).ok_or(Self::EXPECTED)
    }
}

impl From<SessionName> for String {
    fn from(name: SessionName) -> Self {
        name.as_str().to_owned()
    }
}

impl fmt::Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// The sender and idempotency key of an update. Each pair is applied at most once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpdateSource {
    pub node: String,
    pub key: UpdateKey,
    /// Send time by the sender's clock, in microseconds, if the sender supplied one with an update
    /// ID.
    pub sent_at: Option<i64>,
}

/// An idempotency key, unique per sender.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpdateKey {
    Sequence(u64),
    Id(Box<str>),
}

/// Name of a feed (a shared log of updates that sessions follow), unique within its tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(extend("pattern" = "^[A-Za-z0-9_.-]+$", "maxLength" = FeedName::MAX_LEN))]
pub struct FeedName(Arc<str>);

impl FeedName {
    pub(crate) const MAX_LEN: usize = 64;

    /// The form of a valid name, for error messages.
    pub const EXPECTED: &str = "a name of 1 to 64 ASCII letters, digits, `_`, `-` or `.`";

    /// Returns `None` unless `name` has the form that [`EXPECTED`](Self::EXPECTED) describes.
    pub fn new(name: &str) -> Option<Self> {
        let is_valid =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        (is_valid && (1..=Self::MAX_LEN).contains(&name.len())).then(|| Self(name.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for FeedName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        Self::new(&name).ok_or(Self::EXPECTED)
    }
}

impl fmt::Display for FeedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Position of an update in its feed (a shared log of updates that sessions follow). Positions
/// increase but are not consecutive.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct FeedPosition(pub u64);

/// ID of one verification of a solution. It covers all probes (row samples) of that verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProbeId(pub u64);

impl fmt::Display for ProbeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "probe-{:016x}", self.0)
    }
}

/// ID of a node in a cluster. A standalone server is node 0.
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

/// An Ed25519 public key. It identifies an agent (a client that reports entries of `b`), or a node
/// until that node restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PublicKey(pub [u8; 32]);

/// ID of a solver worker within its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkerId(pub u16);

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "worker-{}", self.0)
    }
}

/// ID of a subscription, numbered from 1 within its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(pub u64);

impl SubscriptionId {
    /// Placeholder for a subscription to a session on another node. Only that node knows the real
    /// ID.
    pub const RELAYED: Self = Self(0);
}

/// Version of the linear system. It starts at 0, increases by 1 with each applied update, and jumps
/// to the start of a new epoch's range when the session is restored.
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

/// Sequence number of a frame in its session's stream. It starts at 1, and jumps to a new epoch's
/// range when the session is restored.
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
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
