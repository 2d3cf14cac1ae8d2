//! The steps that turn the flags of `weir serve` into a running node.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use weir_http::server::HttpConfig;
use weir_node::{Node, NodeParts};
use weir_policy::ids::{NodeId, PublicKey};
use weir_runtime::config::NodeConfig;
use weir_runtime::keyring::Keyring;
use weir_solver::advanced::ByteSize;
use weir_store::SessionLog;
use weir_telemetry::TelemetryConfig;

use crate::cli::memory::MemoryLimit;
use crate::cli::serve::default_store::DefaultStore;
use crate::cli::serve::persistence::OpenError;
use crate::cli::serve::workflow::Assignment;
use crate::cli::serve::{ServeArguments, agents, monitoring, test_hooks};
use crate::cli::workflow::Requirement;

/// The configuration of a starting server. A step that returns an exit code has printed its error.
pub(super) struct Startup<'a> {
    pub arguments: &'a ServeArguments,
    pub http: HttpConfig,
    pub default_store: DefaultStore,
    pub keys: Option<Arc<Keyring>>,
    assignment: Option<&'a Assignment>,
    memory: MemoryLimit,
    node: NodeConfig,
}

impl<'a> Startup<'a> {
    /// Sizes the server for this machine, and loads the agent roster, the TLS certificate and the
    /// validators' keys.
    pub(super) fn new(
        arguments: &'a ServeArguments,
        assignment: Option<&'a Assignment>,
    ) -> Result<Self, ExitCode> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let memory = MemoryLimit::detect(arguments.limits.memory_limit);
        let durability = arguments.persistence.durability().map_err(|error| {
            errln!("weir: {error}");
            ExitCode::from(2)
        })?;
        let mut node = NodeConfig { durability, ..arguments.node_config(cores, memory) };
        let mut http = arguments.http_config(cores, memory);
        memory.tune_allocator(cores.max(node.workers.into()));

        node.agents = arguments.agents.as_deref().map(agents::read_roster).transpose()?;
        http.tls = arguments.tls()?;
        if http.tls.is_none() {
            arguments.access.check_plain_http(http.bind)?;
        }
        let keys = arguments.validator.keyring().map_err(|error| {
            errln!("weir: {error}");
            ExitCode::from(2)
        })?;
        let default_store = DefaultStore::for_port(http.bind.port());
        Ok(Self { arguments, http, default_store, keys, assignment, memory, node })
    }

    /// Returns the node's name in the validator list, or else `--node-name`.
    fn node_name(&self) -> Option<String> {
        let signer = self.keys.as_ref().and_then(|keys| keys.signer.as_ref());
        let validator_name = signer.map(|signer| signer.name.clone());
        validator_name.or_else(|| self.arguments.persistence.node_name.clone())
    }

    /// Opens the store. `link_key` is the public key of the node-to-node TLS connections.
    pub(super) fn open_storage(
        &mut self,
        bound: SocketAddr,
        link_key: PublicKey,
    ) -> Result<Option<Box<dyn SessionLog>>, OpenError> {
        let node_name = self.node_name();
        self.arguments.persistence.open_storage(
            node_name.as_deref(),
            &mut self.default_store,
            bound,
            self.http.tls.is_some(),
            link_key,
            self.node.max_session_duration,
        )
    }

    pub(super) fn configure_authentication(
        &mut self,
        bound: SocketAddr,
        storage: Option<&mut (dyn SessionLog + 'static)>,
    ) -> Result<(), ExitCode> {
        self.http.authenticator = self.arguments.access.authenticator(bound, storage)?;
        if let Some(authenticator) = &self.http.authenticator {
            self.node.quotas = authenticator.quotas();
        }
        Ok(())
    }

    pub(super) fn configure_telemetry(
        &self,
        telemetry: &mut TelemetryConfig,
        advertised: Option<SocketAddr>,
        bound: SocketAddr,
    ) -> Result<(), ExitCode> {
        telemetry.recording = self.arguments.recording()?;
        telemetry.instance =
            self.node_name().unwrap_or_else(|| monitoring::instance_name(advertised, bound));
        if let Some(interval) = test_hooks::alert_interval() {
            telemetry.alert_interval = interval;
        }
        Ok(())
    }

    /// Logs a warning for each requirement of the workflow that this node does not meet.
    pub(super) fn warn_of_unmet_requirements(&self, telemetry: &TelemetryConfig) {
        if let Some(assignment) = self.assignment {
            assignment.warn_of_unmet(|requirement| self.meets(requirement, telemetry));
        }
    }

    fn meets(&self, requirement: Requirement, telemetry: &TelemetryConfig) -> bool {
        let access = &self.arguments.access;
        match requirement {
            Requirement::Redis => self.http.links.is_some(),
            Requirement::Validators => self.keys.is_some(),
            // Without them the server does not start, unless --no-auth overrides the workflow.
            Requirement::Credentials => true,
            Requirement::AccessFile => access.access.is_some(),
            Requirement::IdentityProvider => {
                let authenticator = self.http.authenticator.as_ref();
                !access.accept_tokens
                    || authenticator
                        .is_none_or(|authenticator| authenticator.has_identity_provider())
            }
            Requirement::TraceCollector => {
                !self.arguments.monitoring.wants_traces() || telemetry.traces.is_some()
            }
        }
    }

    pub(super) fn log_limits(&self) {
        tracing::info!(
            event = "limits",
            "workers: {}, memory: {}, of which for sessions: {}, largest request body: {}",
            self.node.workers,
            ByteSize(self.memory.0),
            ByteSize(self.node.max_memory_bytes),
            ByteSize(self.http.max_body_bytes as u64)
        );
    }

    pub(super) fn launch_node(
        &self,
        bound: SocketAddr,
        storage: Option<Box<dyn SessionLog>>,
        telemetry: TelemetryConfig,
    ) -> Node {
        let id = NodeId(bound.port());
        let links = self.http.links.clone().map(|links| links as _);
        let keys = self.keys.clone();
        let fault_injector = test_hooks::fault_injector();
        let parts = NodeParts { id, storage, links, keys, telemetry, fault_injector };
        Node::launch_with(&self.node, parts)
    }
}
