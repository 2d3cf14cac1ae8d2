//! The [`Node`]: one server's actors, and the handle through which requests reach them. The server
//! and the simulator start the same node, with a different environment and placement.
//!
//! Start reading at `lifecycle`, which starts the actors and connects them.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod actors;
mod api;
mod feeds;
mod lifecycle;
mod messages;
mod name_registry;
mod placement;
mod relay;
mod restore;
mod session_factory;
mod store_handle;
mod store_health;
mod takeovers;
mod unreadable;

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use tokio::sync::Semaphore;
use weir_policy::access::{Caller, Permission, ScopeError, Tenant};
use weir_policy::formats::FormatRange;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::request_memory::RequestMemory;
use weir_policy::tenant_quota::{Share, SharedQuotas, TenantQuotas};
use weir_runtime::environment::Environment;
use weir_runtime::origin::{Origin, Scope};
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::tasks::Spawner;
use weir_runtime::watched::Watched;
use weir_session::error::NodeError;
use weir_session::session_index::SessionIndex;
use weir_telemetry::Telemetry;

use crate::actors::session_directory::SessionDirectory;
use crate::actors::verifier::Verifier;
pub use crate::api::admission::{NewSession, OpenedSession};
pub use crate::api::agents::AgentError;
use crate::api::agents::Agents;
pub use crate::api::backup::OnDamage;
pub use crate::api::creation::Creation;
use crate::api::creation::CreationLocks;
pub use crate::api::slots::Slot;
use crate::api::slots::Slots;
use crate::api::stream_limit::StreamLimit;
pub use crate::feeds::FeedReceipt;
use crate::feeds::hub::FeedHub;
pub use crate::lifecycle::NodeParts;
use crate::name_registry::Names;
pub use crate::placement::{Placement, lower_thread_priority};
use crate::relay::Relay;
pub use crate::relay::SessionList;
pub use crate::restore::RestoreSummary;
use crate::store_handle::StoreHandle;
pub use crate::store_health::Membership;

/// A handle to a running node, scoped to one caller's tenant and permissions. It is cheap to clone.
/// The handle returned at startup has every permission.
#[derive(Debug, Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
    caller: Arc<Caller>,
    /// Number of times the client request being served has been forwarded between cluster nodes; 0
    /// if it came directly from the client.
    hops: u8,
    /// The system version that the requested session must not have lost, for read-your-writes
    /// consistency.
    at_least: Option<SystemVersion>,
    /// The sender of the updates that name none.
    sender: Option<Arc<str>>,
    /// The client request that is being served, if any.
    origin: Option<Arc<Origin>>,
    /// `None` in a simulation, which records a trace instead.
    telemetry: Option<Arc<Telemetry>>,
}

#[derive(Debug)]
struct NodeInner {
    event_loops: Vec<Spawner>,
    directory: Addr<SessionDirectory>,
    index: SessionIndex,
    names: Arc<Names>,
    creation_locks: CreationLocks,
    feeds: Arc<FeedHub>,
    verifier: Addr<Verifier>,
    store: Option<StoreHandle>,
    /// The connections and routing state for forwarding requests to other nodes; `None` if the node
    /// is not part of a cluster.
    relay: Option<Arc<Relay>>,
    environment: Environment,
    max_session_duration: Duration,
    stall_timeout: Duration,
    drain_timeout: Duration,
    formats: FormatRange,
    stream_limit: StreamLimit,
    /// Limits the node to computing one picture (a layout for drawing `x`) at a time.
    picture_permit: Semaphore,
    output_readers: api::watch::SharedReaders,
    agents: Agents,
    quotas: SharedQuotas,
    request_memory: Arc<RequestMemory>,
    uploads: Slots<Share>,
    link_slots: Slots<(SessionId, api::link_holders::WaitQueue)>,
    max_local_feed_bytes: u64,
    /// Whether the stored sessions are being restored at startup.
    is_restoring: Watched<bool>,
}

impl Node {
    /// Returns whether a simulation has enabled this deliberate bug. Always `false` in a release build.
    pub fn has_seeded_bug(&self, bug: SeededBug) -> bool {
        self.inner.environment.has_seeded_bug(bug)
    }

    /// Returns the threads that run the sessions, and should serve their clients' connections.
    pub fn event_loops(&self) -> &[Spawner] {
        &self.inner.event_loops
    }

    /// Returns how long a subscriber may read nothing before it is disconnected.
    pub fn stall_timeout(&self) -> Duration {
        self.inner.stall_timeout
    }

    /// Returns a handle scoped to `caller`. Other tenants' sessions are invisible through it.
    #[must_use]
    pub fn for_caller(&self, caller: Arc<Caller>) -> Self {
        Self { caller, ..self.clone() }
    }

    /// Returns a handle through which an administrator acts within `tenant`.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`] without the `admin` permission.
    pub fn for_tenant(&self, tenant: Tenant) -> Result<Self, NodeError> {
        self.require(Permission::Admin)?;
        Ok(self.for_caller(Arc::new(Caller { tenant, ..Caller::clone(&self.caller) })))
    }

    /// Returns a handle whose work is attributed to the request `origin`.
    #[must_use]
    pub fn with_origin(self, origin: Arc<Origin>) -> Self {
        Self { origin: Some(origin), ..self }
    }

    /// Returns a handle whose updates come from `sender`, unless they name another.
    #[must_use]
    pub fn with_sender(self, sender: Option<Arc<str>>) -> Self {
        Self { sender, ..self }
    }

    /// Returns the caller's tenant and request, for the events that it causes.
    pub fn scope(&self) -> Scope {
        Scope {
            tenant: Some(self.caller.tenant.clone()),
            session: None,
            origin: self.origin.clone(),
        }
    }

    /// Returns the tenant in which this handle looks names up.
    pub fn tenant(&self) -> &Tenant {
        &self.caller.tenant
    }

    /// Returns the quotas that currently apply to the caller's tenant.
    pub fn quotas(&self) -> TenantQuotas {
        self.inner.quotas.get(&self.caller.tenant)
    }

    /// Checks that the caller has `permission`. Call this before doing any work for a request.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub fn require(&self, permission: Permission) -> Result<(), NodeError> {
        if self.caller.has_permission(permission) {
            Ok(())
        } else {
            Err(NodeError::Forbidden(permission))
        }
    }

    /// Fails with `error` if the caller is limited to given sessions.
    pub(crate) fn require_whole_tenant(&self, error: ScopeError) -> Result<(), NodeError> {
        if self.caller.session_names.is_none() { Ok(()) } else { Err(error.into()) }
    }
}
