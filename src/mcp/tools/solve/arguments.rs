//! The arguments of `sublinear_solver_stream`, and the session that they describe.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};
use weir_http::error::HttpProblem;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::network::edges::name_after_position;
use weir_protocol::problem::Problem;
use weir_protocol::solve::matrix::{Matrix, Vector};
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::solve::{PreparedSolve, SolveRequest};
use weir_protocol::values::id::Name;
use weir_session::prepared::PreparedSession;
use weir_solver::{Id, MethodName};

use crate::files::SystemFiles;
use crate::lists::{self, EdgeItem, Injection};
use crate::schema;
use crate::selection::{MAX_ENTRIES, Selection};
use crate::tool::{Call, invalid_arguments, request_object};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Arguments {
    #[schemars(with = "Option<Matrix>")]
    matrix: Option<Value>,
    /// The right-hand side `b`.
    #[schemars(with = "Option<Vector>")]
    vector: Option<Value>,
    /// A name for each unknown. With `inject`, by default the nodes that `edges` names.
    #[schemars(with = "Option<Vec<String>>")]
    labels: Option<Value>,
    /// Instead of `matrix`: a list, or an object with an array per field. An edge carries the flow
    /// `weight·(x[from] − x[to] − shift) + offset`. A null end is ground.
    #[schemars(with = "Option<schema::ListOr<EdgeItem>>")]
    edges: Option<Value>,
    /// Named numbers, each {"name", "value"?, "b"?: {label or index: coefficient}, "edges"?: [names]}. One adds
    /// coefficient·value to `b`, and multiplies the weights of its edges.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    inputs: Option<Value>,
    /// Linear functions of x, each {"name", "indices", "values", "min"?, "max"?}.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    outputs: Option<Value>,
    /// Instead of `matrix`: the path of a Matrix Market, Harwell-Boeing, .npz, .npy or .json file, or
    /// of a .csv table of edges (from,to,weight or ohm), below the server's directory.
    matrix_file: Option<String>,
    /// The path of `b`, or of a .csv table (node,injection). Default: NAME_b.mtx next to NAME.mtx, or ones.
    b_file: Option<String>,
    /// With `edges` or a .csv table: the labels of the nodes at potential 0.
    ground: Option<Vec<String>>,
    /// Instead of `vector`, or for a .csv table: what enters at each node. A load is negative.
    #[schemars(with = "Option<Vec<Injection>>")]
    inject: Option<Value>,
    /// The default, `hybrid`, chooses a method that suits the matrix.
    #[schemars(with = "Option<MethodName>")]
    method: Option<Value>,
    #[serde(default)]
    pub stream_options: StreamOptions,
    /// A short name for the new session or, without a system, the session to report on.
    session_id: Option<String>,
    /// What to return: labels or zero-based indices of `x`, or names of edges or outputs.
    #[schemars(length(max = MAX_ENTRIES))]
    pub entries: Option<Vec<Id>>,
    #[serde(default)]
    #[schemars(schema_with = "schema::solver_options")]
    options: Map<String, Value>,
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StreamOptions {
    /// Keep the session live, so that it accepts updates.
    #[schemars(extend("default" = true))]
    real_time: bool,
    /// Check the solution by recomputing rows of `b − A x`.
    #[schemars(with = "bool", extend("default" = true))]
    pub verification_enabled: Option<bool>,
    /// Return a certificate that a quorum of the cluster's validators has signed.
    #[schemars(extend("default" = false))]
    pub swarm_coordination: bool,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self { real_time: true, verification_enabled: None, swarm_coordination: false }
    }
}

pub(crate) enum Target {
    New(Box<PreparedSession>),
    Existing(String),
}

type ReadSystem =
    Box<dyn FnOnce(RequestOptions, &mut Reservation) -> Result<PreparedSolve, Problem> + Send>;

impl Arguments {
    /// Reads and analyzes the system on the blocking pool, if there is one.
    pub(crate) async fn target(
        mut self,
        call: &Call,
        selection: &Selection,
    ) -> Result<Target, HttpProblem> {
        let Some(read) = self.take_system(call)? else {
            let Some(name) = self.session_id else { return Err(no_system(call).into()) };
            if self.method.is_some() || !self.options.is_empty() {
                let problem =
                    invalid_arguments("an existing session keeps its `method` and `options`")
                        .with_hint("omit them, or pass the system under a new `session_id`");
                return Err(problem.into());
            }
            return Ok(Target::Existing(name));
        };

        let options = self.request_options(call.access.defaults.options.clone())?;
        let selection = selection.clone();
        let mut memory = call.access.node.reservation(Purpose::Input);
        let prepare = move || {
            let request = read(options, &mut memory)?;
            selection.check(request.system.order())?;
            PreparedSession::try_from(request)
        };
        Ok(Target::New(Box::new(call.access.decoder.decode_in_background(prepare).await??)))
    }

    /// Removes the arguments that define a system, inline or as files. Returns the function that
    /// reads it, or `None` if there are no such arguments.
    fn take_system(&mut self, call: &Call) -> Result<Option<ReadSystem>, Problem> {
        let has_b_file = self.b_file.is_some();
        let inject = self.inject.take();
        let labels = self.labels.take();
        let edges = self.edges.take();
        let inputs = self.inputs.take();
        let outputs = self.outputs.take();
        let has_network = [&labels, &edges, &inputs, &outputs].into_iter().any(Option::is_some);
        let ground = self.ground.take();

        match (self.matrix.take(), self.vector.take(), self.matrix_file.take()) {
            (None, None, None)
                if !has_b_file && !has_network && ground.is_none() && inject.is_none() =>
            {
                Ok(None)
            }
            (None, _, None) if self.session_id.is_some() && !has_b_file && !has_network => {
                Err(invalid_arguments("a part of a system was given without `matrix` or `edges`")
                    .with_hint("to change `b` of an existing session, call `update_session`"))
            }

            (matrix, vector, None) if !has_b_file => Ok(Some(Box::new(|options, _| {
                let system = request_object([
                    ("matrix", matrix),
                    ("vector", vector),
                    ("labels", labels),
                    ("edges", edges),
                    ("ground", ground.map(Value::from)),
                    ("inputs", inputs),
                    ("outputs", outputs),
                ]);
                let body = solve_body(system, inject)?;
                SolveRequest::from_json_with_options(options, &body)?.assemble()
            }))),

            (None, None, Some(matrix)) if !has_network => {
                let root = call.file_root()?;
                let ground = lists::parse::<Name>(&ground.unwrap_or_default().into(), "/ground")?;
                let inject = inject.unwrap_or(Value::Array(vec![]));
                let inject = lists::parse::<Injection>(&inject, "/inject")?;
                let files = SystemFiles {
                    matrix,
                    vector: self.b_file.take(),
                    ground: ground.into_iter().map(|Name(node)| node).collect(),
                    inject: inject.into_iter().map(|item| (item.node.0, item.amount)).collect(),
                };
                Ok(Some(Box::new(move |options, memory| root.read(files, options, memory))))
            }

            _ => Err(call.file_root().err().unwrap_or_else(|| {
                invalid_arguments("the system is given partly inline and partly as files")
                    .with_hint("pass either `matrix` and `vector`, or `matrix_file` and `b_file`")
            })),
        }
    }

    fn request_options(self, defaults: RequestOptions) -> Result<RequestOptions, Problem> {
        let StreamOptions { real_time, verification_enabled, swarm_coordination } =
            self.stream_options;
        let mut options = self.options;
        if let Some(method) = self.method {
            options.insert("method".to_owned(), method);
        }
        if let Some(name) = self.session_id {
            options.insert("session_id".to_owned(), name.into());
        }
        options.insert("live".to_owned(), real_time.into());
        if let Some(enabled) = verification_enabled {
            options.insert("verification_enabled".to_owned(), enabled.into());
        }
        options.insert("swarm_enabled".to_owned(), swarm_coordination.into());
        defaults.with_json(Value::Object(options).to_string().as_bytes(), "options")
    }
}

/// Encodes an inline `system` as the body of a solve request, which has neither lists of edges nor
/// `inject`.
fn solve_body(mut system: Value, inject: Option<Value>) -> Result<Vec<u8>, Problem> {
    if let Some(edges) = system.get_mut("edges") {
        lists::edges_to_columns(edges, "/edges", name_after_position)?;
    }
    if let Some(inject) = inject {
        if system.get("vector").is_some() {
            return Err(invalid_arguments("expected either `vector` or `inject`, found both"));
        }
        let labels: Vec<String> = match (system.get("labels"), system.get("edges")) {
            (Some(labels), _) => lists::parse(labels, "/labels")?,
            (None, Some(edges)) => lists::node_labels(edges)?,
            (None, None) => return Err(invalid_arguments("`inject` needs `edges` or `labels`")),
        };
        system["vector"] = lists::injections_to_vector(&inject, &labels)?.into();
        system["labels"] = labels.into();
    }
    Ok(system.to_string().into_bytes())
}

fn no_system(call: &Call) -> Problem {
    let file = if call.files.is_some() { "`matrix_file`, " } else { "" };
    invalid_arguments("no system was given").with_hint(format!(
        "pass `matrix` and `vector`, `edges` and `inject`, {file}or the `session_id` of an \
         existing session"
    ))
}
