//! The JSON body of a solve request.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::ids::{FeedName, SessionName};
use weir_solver::advanced::Diagnosis;
use weir_solver::{Error, MethodName, Network, NetworkDefinition};

use super::SolveRequest;
use crate::feeds::MAX_FEEDS_PER_SESSION;
use crate::json::schema::non_null;
use crate::network::edges::{Edges, GroundedNode, name_after_position};
use crate::network::inputs::{Input, validate_inputs};
use crate::network::outputs::{Output, validate_outputs};
use crate::parse::limits::MAX_EDITS;
use crate::parse::{Findings, Numbers};
use crate::problem::{Problem, ProblemKind};
use crate::solve::matrix::{Matrix, MatrixRequest, Vector};
use crate::solve::options::{Options, RequestOptions};

/// A linear system `A x = b`, and how to solve it.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(rename = "SolveRequest", example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["matrix"] }, { "required": ["edges"] }]))]
pub struct SolveBody {
    #[schemars(transform = non_null, extend("const" = "solve_request"))]
    pub r#type: Option<String>,
    /// The same as the option `session_id`.
    pub session_id: Option<SessionName>,
    /// The same as the option `persistent`.
    pub persistent: Option<bool>,
    #[schemars(transform = non_null)]
    pub matrix: Option<Matrix>,
    /// Instead of `matrix`: the edges of a network. `vector` is then the injection at each node.
    pub edges: Option<Edges>,
    pub vector: Vector,
    /// A distinct label for each unknown, which requests can use instead of its index.
    /// An empty one marks a vacant position.
    #[schemars(inner(length(max = Network::MAX_NAME_BYTES)))]
    pub labels: Option<Vec<String>>,
    /// The grounded nodes of a system with `edges`.
    pub ground: Option<Vec<GroundedNode>>,
    /// Named linear functions of `x`, in addition to the flows on `edges`.
    #[schemars(length(max = Network::MAX_OUTPUTS))]
    pub outputs: Option<Vec<Output>>,
    /// Named numbers on which the system depends. `matrix`, `edges` and `vector` do not include them.
    #[schemars(length(max = MAX_EDITS))]
    pub inputs: Option<Vec<Input>>,
    pub method: Option<MethodName>,
    pub options: Option<Options>,
    pub initial_guess: Option<Vector>,
    /// Has no effect. Accepted so that the response of `GET /api/v1/sessions/{id}/system` is a
    /// valid request.
    pub system_version: Option<u64>,
    /// The same as the option `feeds`.
    #[schemars(length(max = MAX_FEEDS_PER_SESSION))]
    pub feeds: Option<Vec<FeedName>>,
    /// The same as the option `cost_aggregation`.
    pub cost_aggregation: Option<CostAggregation>,
    pub flow_nexus: Option<FlowNexus>,
}

impl SolveBody {
    /// Returns an example request whose solution is `[2.5, 4, 3.5]`.
    pub fn example() -> Value {
        let options = json!({ "tolerance": 1e-8 });
        json!({ "matrix": Matrix::example(), "vector": [1, 2, 3], "method": "hybrid", "options": options })
    }

    /// Checks the fields against each other. Those that are options override `options`.
    pub fn validate(
        self,
        mut options: RequestOptions,
        findings: &mut Findings,
    ) -> Option<ParsedSystem> {
        if let Some(nested) = self.options {
            nested.apply("/options", &mut options, findings);
        }
        let flow_nexus = self.flow_nexus.unwrap_or_default();
        if flow_nexus.swarm_topology.is_some_and(|topology| topology != "mesh") {
            let detail =
                "treated as `mesh`: updates are always forwarded directly to the session's owner";
            findings.warn("/flow_nexus/swarm_topology", detail);
        }

        let top_level = Options {
            session_id: self.session_id,
            persistent: self.persistent,
            method: self.method,
            feeds: self.feeds,
            cost_aggregation: self.cost_aggregation.or(flow_nexus.cost_aggregation),
            ..Options::default()
        };
        top_level.apply("", &mut options, findings);

        if self.matrix.is_some() && self.edges.is_some() {
            findings.reject("/edges", "either `matrix` or `edges`", "both");
        }
        let edges = self.edges.map(|edges| edges.validate("/edges", name_after_position, findings));
        let Vector(Numbers(b)) = self.vector;
        let definition = NetworkDefinition {
            order: b.len(),
            labels: self.labels,
            edges,
            ground: self.ground.into_iter().flatten().map(Into::into).collect(),
            outputs: validate_outputs(self.outputs.unwrap_or_default(), findings),
            inputs: validate_inputs(self.inputs.unwrap_or_default(), "inputs", findings),
            own_values: vec![],
            b,
        };

        let matrix = match self.matrix {
            Some(matrix) => Some(matrix.validate(findings)?),
            None => None,
        };

        options.warnings.extend(findings.take_warnings());
        let initial_guess = self.initial_guess.map(|Vector(Numbers(guess))| guess);
        Some(ParsedSystem { matrix, definition, initial_guess, options })
    }
}

/// Settings of the Flow-Nexus platform, which are accepted for compatibility.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct FlowNexus {
    /// The same as the option `cost_aggregation`.
    pub cost_aggregation: Option<CostAggregation>,
    /// Has no effect.
    #[schemars(extend("enum" = ["mesh", "hierarchical", "ring", "star", null]))]
    pub swarm_topology: Option<String>,
    /// Has no effect.
    #[schemars(extend("enum" = ["random_probe", null]))]
    pub verification_strategy: Option<String>,
}

/// A body whose fields are valid, before its network is built.
pub struct ParsedSystem {
    /// `None` if `definition` has edges.
    matrix: Option<MatrixRequest>,
    definition: NetworkDefinition,
    initial_guess: Option<Vec<f64>>,
    options: RequestOptions,
}

impl ParsedSystem {
    /// Builds the network, and with edges the arrays of `A` and `b`.
    ///
    /// # Errors
    /// Fails if the network is invalid.
    pub(crate) fn into_request(self) -> Result<SolveRequest, Problem> {
        let Self { matrix, mut definition, initial_guess, options } = self;
        let Some(matrix) = matrix else {
            let request = SolveRequest::from_edges(build_network(definition)?, options);
            return Ok(SolveRequest { initial_guess, ..request });
        };
        let vector = std::mem::take(&mut definition.b);
        let has_network = definition.labels.is_some()
            || !definition.inputs.is_empty()
            || !definition.outputs.is_empty()
            || !definition.ground.is_empty();
        let network = has_network.then(|| build_network(definition)).transpose()?;
        Ok(SolveRequest { network, initial_guess, ..SolveRequest::new(matrix, vector, options) })
    }
}

/// Builds a network.
///
/// # Errors
/// Locates the invalid item in a solve request.
pub fn build_network(definition: NetworkDefinition) -> Result<Network, Problem> {
    Network::restore(definition).map_err(|error| invalid_network(&error))
}

pub(super) fn invalid_network(error: &Error) -> Problem {
    match error.diagnosis() {
        Diagnosis::Network(error) => error.into(),
        _ => Problem::new(ProblemKind::InvalidSystem, error.to_string()),
    }
}
