//! The meaning of a `SolverWorkflow`: the flags that it sets, and the agents that it asks for.

use std::error::Error as _;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use weir_policy::quorum::quorum_size;
use weir_protocol::verification::validators::MAX_VALIDATORS;
use weir_runtime::config::NodeConfig;

use super::document::{Document, Field, LineError};
use super::fields::{FIXED_FIELDS, FLAG_FIELDS, REQUESTS, SESSIONS, TOKENS};
use super::quantity::{parse_cores, parse_memory};
use crate::cli::memory::MemoryLimit;

const MAX_FILE_BYTES: u64 = 64 << 10;
/// Kubernetes appends a hash to the name of a StatefulSet, and the result must fit in a label.
const MAX_WORKLOAD_NAME: usize = 52;

/// Flags of `weir serve`, without their dashes, and their values.
pub(crate) type Flags = Vec<(&'static str, String)>;

/// A valid `SolverWorkflow` file.
#[derive(Default)]
pub(crate) struct Workflow {
    path: PathBuf,
    pub text: String,
    pub name: String,
    pub description: Option<String>,
    pub agents: Vec<Agent>,
    /// The flags of every node.
    pub flags: Flags,
    /// Whether every replica is a validator.
    pub is_byzantine: bool,
    /// Whether the workflow turns authentication off.
    pub is_open: bool,
    /// What a node needs besides the workflow, and the field that asks for it.
    pub requirements: Vec<(Requirement, Field)>,
    /// Every field with a description of its effect, in the order of the file.
    pub effects: Vec<(Field, String)>,
}

/// A group of identical nodes.
#[derive(Clone, Default)]
pub(crate) struct Agent {
    pub name: String,
    pub owns_sessions: bool,
    pub replicas: usize,
    /// The Kubernetes resources `cpu` and `memory`, as far as they are given.
    pub resources: Vec<(&'static str, String)>,
    pub memory: Option<MemoryLimit>,
    pub flags: Flags,
}

/// Something that a field needs and a workflow cannot contain, such as an address or a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    Redis,
    Validators,
    Credentials,
    AccessFile,
    IdentityProvider,
    TraceCollector,
}

impl Workflow {
    /// Reads the file at `path`. Values are checked by the parsers of the flags of `serve`.
    ///
    /// # Errors
    /// Returns a message with one line, `FILE:LINE: FIELD: REASON`, for each error.
    pub(crate) fn read(path: &Path, serve: &Command) -> Result<Self, String> {
        let mut bytes = vec![];
        let read =
            File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        let file = path.display();
        let length = read.map_err(|error| format!("cannot read {file}: {error}"))?;
        if length as u64 == MAX_FILE_BYTES {
            return Err(format!("{file} is too large for a workflow; expected less than 64 KiB"));
        }

        let text = weir_formats::text::decode(&bytes).into_owned();
        let locate = |LineError { line, message }| format!("{file}:{line}: {message}");
        let document = Document::parse(&text).map_err(locate)?;
        let workflow = Self { path: path.to_owned(), text, ..Self::default() };
        let mut reader = Reader { document, workflow };
        reader.read_header();
        reader.read_agents();
        reader.read_settings(serve);
        reader.read_consensus();
        reader.read_authentication();

        let Reader { document, mut workflow } = reader;
        workflow.effects.sort_by_key(|(field, _)| field.line);
        let errors = Vec::from_iter(document.into_errors().into_iter().map(locate));
        if errors.is_empty() { Ok(workflow) } else { Err(errors.join("\nerror: ")) }
    }

    /// Returns the agent called `name`, or else the first that owns sessions.
    pub(crate) fn agent(&self, name: Option<&str>) -> Result<&Agent, String> {
        let is_chosen =
            |agent: &&Agent| name.map_or(agent.owns_sessions, |name| name == agent.name);
        self.agents.iter().find(is_chosen).ok_or_else(|| {
            let names =
                Vec::from_iter(self.agents.iter().map(|agent| agent.name.as_str())).join(", ");
            let file = self.path.display();
            let name = name.unwrap_or_default();
            format!("{file} has no agent `{name}`; expected one of {names}")
        })
    }

    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(flag, _)| *flag == name).map(|(_, value)| value.as_str())
    }

    /// Returns the number of nodes.
    pub(crate) fn replicas(&self) -> usize {
        self.agents.iter().map(|agent| agent.replicas).sum()
    }

    /// Describes the field that cannot be honored without `requirement`, if there is one.
    pub(crate) fn describe_unmet(&self, requirement: Requirement) -> Option<String> {
        let (_, Field { path, line, .. }) =
            self.requirements.iter().find(|(listed, _)| *listed == requirement)?;
        let reason = match requirement {
            Requirement::Redis => {
                "this node runs alone; start each replica with --store redis://HOST"
            }
            Requirement::Validators => "nothing is certified; pass --validators and --key",
            Requirement::Credentials => "no key is configured; set WEIR_KEY, or pass --access",
            Requirement::AccessFile => {
                "WEIR_KEY has no rate limit; pass --access with keys that are not `admin`"
            }
            Requirement::IdentityProvider => {
                "only API keys are accepted; add `issuers` or `introspection` to the access file"
            }
            Requirement::TraceCollector => "no traces are sent; set OTEL_EXPORTER_OTLP_ENDPOINT",
        };
        Some(format!("{}:{line}: {path}: {reason}", self.path.display()))
    }
}

/// Builds a workflow from a document. The workflow is valid only if the document has no errors.
struct Reader {
    document: Document,
    workflow: Workflow,
}

impl Reader {
    /// Parses a field, if it is present. `parse` returns its value and a description of its effect.
    fn read<T>(
        &mut self,
        path: &str,
        parse: impl FnOnce(&str) -> Result<(T, String), String>,
    ) -> Option<T> {
        let field = self.document.optional(path)?;
        let (value, effect) = self.document.parse_value(&field, parse)?;
        match self.workflow.effects.iter_mut().find(|(known, _)| known.path == path) {
            Some((_, earlier)) => *earlier += &format!("; {effect}"),
            None => self.workflow.effects.push((field, effect)),
        }
        Some(value)
    }

    /// Reads a field that has one of the values of `choices`, each given with its effect.
    fn choose(&mut self, path: &str, choices: &[(&'static str, &str)]) -> Option<&'static str> {
        self.read(path, |text| match choices.iter().find(|(value, _)| *value == text) {
            Some((value, effect)) => Ok((*value, (*effect).to_owned())),
            None => Err(expected_one_of(choices.iter().map(|(value, _)| *value))),
        })
    }

    /// Records that the field at `path` needs `requirement`, unless an earlier field does.
    fn require(&mut self, requirement: Requirement, path: &str) {
        if self.workflow.describe_unmet(requirement).is_none() {
            let field = self.document.optional(path);
            self.workflow.requirements.extend(field.map(|field| (requirement, field)));
        }
    }

    fn read_header(&mut self) {
        for (path, value) in [("apiVersion", "flow-nexus.ruv.io/v1"), ("kind", "SolverWorkflow")] {
            self.document.require(path);
            self.choose(path, &[(value, "identifies the format of this file")]);
        }
        self.document.require("metadata.name");
        let name = self.read("metadata.name", |text| {
            let effect = "names the Kubernetes Service, and prefixes the other objects";
            Ok((parse_name(text, MAX_WORKLOAD_NAME - "-redis".len())?, effect.to_owned()))
        });
        self.workflow.name = name.unwrap_or_default();
        self.workflow.description = self.read("metadata.description", |text| {
            Ok((text.to_owned(), "annotates the Kubernetes Service".to_owned()))
        });
    }

    fn read_agents(&mut self) {
        const AGENTS: &str = "spec.agents";
        let items = self.document.items(AGENTS);
        let mut has_valid_types = true;
        for item in &items {
            let agent = self.read_agent(item);
            has_valid_types &= agent.is_some();
            self.workflow.agents.extend(agent);
        }

        if has_valid_types && !self.workflow.agents.iter().any(|agent| agent.owns_sessions) {
            let reason = "expected a list with an agent of type `solver`, to own the sessions";
            self.document.reject_at(AGENTS, reason);
        }

        match self.workflow.replicas() {
            0 | 1 => {}
            2..=MAX_VALIDATORS => {
                // Name the field that asks for a second node.
                let first = self.workflow.agents.iter().position(|agent| agent.replicas > 1);
                let path =
                    first.map_or("[1].name".to_owned(), |index| format!("[{index}].replicas"));
                self.require(Requirement::Redis, &format!("{AGENTS}{path}"));
            }
            total => self.document.reject_at(
                AGENTS,
                format!("found {total} replicas in total; expected at most {MAX_VALIDATORS}"),
            ),
        }
    }

    /// Returns `None` if the agent has no valid type.
    fn read_agent(&mut self, item: &str) -> Option<Agent> {
        let path = |field: &str| format!("{item}.{field}");
        for field in ["name", "type"] {
            self.document.require(&path(field));
        }

        let prefix = self.workflow.name.clone();
        let mut agent = Agent::default();
        let taken = Vec::from_iter(self.workflow.agents.iter().map(|other| other.name.clone()));
        let name = self.read(&path("name"), |text| {
            let name = parse_name(text, MAX_WORKLOAD_NAME - prefix.len() - 1)?;
            if name == "redis" || taken.contains(&name) {
                return Err("expected a name that no other agent has, and not `redis`".to_owned());
            }
            Ok((name, format!("--workflow-agent {text} runs a replica of this agent")))
        });
        agent.name = name.unwrap_or_default();

        let relays = "--max-sessions 0: owns no sessions, but relays requests and can validate";
        let types = [("solver", "owns sessions"), ("verifier", relays), ("coordinator", relays)];
        let kind = self.choose(&path("type"), &types);
        agent.owns_sessions = kind == Some("solver");
        if !agent.owns_sessions {
            agent.flags.push(("max-sessions", "0".to_owned()));
        }

        let replicas = self.read(&path("replicas"), |text| {
            let count = text.parse().ok().filter(|count| (1..=MAX_VALIDATORS).contains(count));
            let count = count.ok_or(format!("expected an integer from 1 to {MAX_VALIDATORS}"))?;
            Ok((count, "the number of pods in Kubernetes; `weir serve` runs one".to_owned()))
        });
        agent.replicas = replicas.unwrap_or(1);

        self.read(&path("resources.cpu"), |text| {
            let cores = parse_cores(text)?;
            let threads = NodeConfig::for_cores(cores.into()).event_loops;
            agent
                .flags
                .extend([("workers", cores.to_string()), ("http-threads", threads.to_string())]);
            agent.resources.push(("cpu", text.to_owned()));
            Ok(((), format!("--workers {cores} --http-threads {threads}, and the pod's CPU")))
        });
        self.read(&path("resources.memory"), |text| {
            let bytes = parse_memory(text)?;
            let size = format!("{}MiB", bytes >> 20);
            agent.flags.push(("memory-limit", size.clone()));
            agent.resources.push(("memory", text.to_owned()));
            agent.memory = Some(MemoryLimit(bytes));
            Ok(((), format!("--memory-limit {size}, and the pod's memory")))
        });

        let note =
            "note: servers run the native build of the same solver, not its WebAssembly build";
        self.choose(&path("wasm"), &[("true", note), ("false", "servers run the native solver")]);
        kind.map(|_| agent)
    }

    fn read_settings(&mut self, serve: &Command) {
        for (path, flag, unit, purpose) in FLAG_FIELDS {
            let value = self.read(&format!("spec.{path}"), |text| {
                if !unit.is_empty() && !text.parse::<u32>().is_ok_and(|count| count > 0) {
                    return Err("expected a positive integer".to_owned());
                }
                let value = format!("{text}{unit}");
                check_flag(serve, flag, &value)?;
                Ok((value.clone(), format!("--{flag} {value}: {purpose}")))
            });
            self.workflow.flags.extend(value.map(|value| (flag, value)));
        }

        for (path, only, reason) in FIXED_FIELDS {
            self.read(&format!("spec.{path}"), |text| {
                if text == only {
                    Ok(((), format!("always so: {reason}")))
                } else {
                    Err(format!("only `{only}` can be honored, because {reason}"))
                }
            });
        }

        if self.workflow.flag("tracing") == Some("true") {
            self.require(Requirement::TraceCollector, "spec.monitoring.tracing");
        }
        let path_of = |flag, default| self.workflow.flag(flag).unwrap_or(default);
        if path_of("metrics-path", "/metrics") == path_of("health-path", "/health") {
            let reason = "expected another path than that of `metrics_endpoint`";
            self.document.reject_at("spec.monitoring.health_check", reason);
        }
    }

    fn read_consensus(&mut self) {
        const MECHANISM: &str = "spec.swarm.consensus_mechanism";
        let validators = self.workflow.replicas().max(1);
        let quorum = quorum_size(validators);
        let tolerated = (validators - 1) / 3;
        let byzantine = format!(
            "every replica is a validator, and a certificate needs {quorum} of {validators} \
             signatures; faulty validators tolerated: {tolerated}"
        );
        let choices = [("byzantine", byzantine.as_str()), ("none", "solutions are not certified")];
        let mechanism = self.choose(MECHANISM, &choices);
        let is_byzantine = mechanism == Some("byzantine");
        if is_byzantine {
            self.require(Requirement::Validators, MECHANISM);
        }
        self.workflow.is_byzantine = is_byzantine;

        let is_invalid = mechanism.is_none() && self.document.contains(MECHANISM);
        self.read("spec.swarm.fault_tolerance", |text| {
            let fraction = text.parse().ok().filter(|fraction| (0.0..1.0 / 3.0).contains(fraction));
            let fraction: f64 = fraction.ok_or(
                "expected a fraction below 1/3, such as 0.33; no Byzantine quorum tolerates more",
            )?;
            if fraction > 0.0 && !is_byzantine && !is_invalid {
                return Err("this needs `consensus_mechanism: byzantine`".to_owned());
            }
            let actual = tolerated as f64 / validators as f64;
            let mut effect =
                format!("{validators} validators tolerate {tolerated}, or {actual:.2}");
            if actual < fraction {
                let more = tolerated + 1;
                let needed = 3 * more + 1;
                effect = format!("note: {effect}; tolerating {more} takes {needed} replicas");
            }
            Ok(((), effect))
        });
    }

    fn read_authentication(&mut self) {
        const TYPE: &str = "spec.authentication.type";
        let required = "requires WEIR_KEY or --access, even on localhost";
        let open = "--no-auth: every client has all permissions";
        match self.choose(TYPE, &[("bearer_token", required), ("none", open)]) {
            Some("none") => self.workflow.is_open = true,
            Some(_) => self.require(Requirement::Credentials, TYPE),
            None => {}
        }

        let accepts_tokens = self.workflow.flag("accept-tokens") == Some("true");
        for (flag, path) in
            [("user-requests", REQUESTS), ("tenant-sessions", SESSIONS), ("accept-tokens", TOKENS)]
        {
            let path = format!("spec.{path}");
            match self.workflow.flag(flag).filter(|value| *value != "false") {
                Some(_) if self.workflow.is_open => {
                    self.document.reject_at(&path, "this needs `authentication.type: bearer_token`")
                }
                Some(_) => self.require(Requirement::Credentials, &path),
                None => {}
            }
        }

        if self.workflow.flag("user-requests").is_some() {
            self.require(Requirement::AccessFile, &format!("spec.{REQUESTS}"));
        }
        if accepts_tokens {
            self.require(Requirement::IdentityProvider, &format!("spec.{TOKENS}"));
        }
    }
}

/// Checks `value` with the parser of a flag of `serve`.
fn check_flag(serve: &Command, flag: &str, value: &str) -> Result<(), String> {
    let original = serve.get_arguments().find(|argument| argument.get_long() == Some(flag));
    let original = original.expect("a workflow sets only flags that exist");
    let argument = Arg::new("value").value_parser(original.get_value_parser().clone());
    let parsed = Command::new("weir").arg(argument).try_get_matches_from(["weir", "--", value]);
    parsed.map(drop).map_err(|error| match (original.get_possible_values(), error.source()) {
        (values, Some(reason)) if values.is_empty() => reason.to_string(),
        (values, _) => expected_one_of(values.iter().map(|value| value.get_name())),
    })
}

fn expected_one_of<'v>(values: impl Iterator<Item = &'v str>) -> String {
    format!("expected `{}`", Vec::from_iter(values).join("` or `"))
}

/// Parses a name that Kubernetes accepts for a Service (RFC 1035).
fn parse_name(text: &str, max_len: usize) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_valid = text.len() <= max_len
        && text.chars().all(is_allowed)
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && !text.ends_with('-');
    is_valid.then(|| text.to_owned()).ok_or(format!(
        "expected up to {max_len} lowercase letters, digits and inner hyphens, starting with a letter"
    ))
}
