//! Status and health responses for sessions, servers and the cluster.

mod agents;
pub mod cluster;
mod health;
mod list_position;
mod listing;
mod session;
mod session_node;
mod swarm;
mod verification;

pub use agents::{AgentStatus, MembershipStatus, whole_milliseconds};
pub use health::{Health, HealthStatus, NodeStatus, NodeTotals, StoreStatus};
pub use list_position::ListPosition;
pub use listing::{ListedSession, NodeOverview, SessionPage, StoredSessionStatus};
pub use session::{
    NetworkStatus, ResidualHistoryResponse, ResidualTrend, SessionDurability, SessionLink,
    SessionState, SessionStatus,
};
pub use session_node::{LastVote, SessionNode, SessionTakeover};
pub use swarm::{RejectedLinks, SwarmNode, SwarmStatus};
pub use verification::{CheckSummary, VerificationStatus};
