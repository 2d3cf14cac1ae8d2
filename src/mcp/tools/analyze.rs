//! `analyze_matrix`: the properties of a matrix, and the methods that suit it.

use std::fmt::Write as _;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use weir_http::api::download::download_slot;
use weir_http::error::HttpProblem;
use weir_policy::access::Permission;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::problem::Problem;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::solve::SolveRequest;
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::analysis::Analysis;

use crate::output::Output;
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, invalid_arguments, request_body};

pub(crate) const TOOL: Tool = Tool {
    name: "analyze_matrix",
    title: "Analyze a matrix",
    description: "Reports the symmetry, diagonal dominance, definiteness, connected components and \
        structural rank of a matrix, and which methods will converge. Give exactly \
        one argument.",
    permission: Permission::Read,
    is_rate_limited: true,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<Analysis>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    /// As for `sublinear_solver_stream`.
    #[schemars(with = "Option<schema::ListOr<Vec<f64>>>")]
    matrix: Option<Value>,
    /// The path of a Matrix Market, Harwell-Boeing, .npz or .npy file.
    matrix_file: Option<String>,
    /// The session whose current matrix to analyze.
    session_id: Option<String>,
}

async fn run(mut call: Call) -> Outcome {
    let memory = call.access.node.reservation(Purpose::Input);
    let analysis = match call.parse()? {
        Arguments { matrix: Some(matrix), matrix_file: None, session_id: None } => {
            // Like any other request that brings its own system.
            call.access.node.require(Permission::Solve)?;
            let read = move || {
                SolveRequest::from_matrix_json(&request_body([("matrix", Some(matrix))]))?
                    .assemble()
            };
            analyze(&call, memory, move |_| Ok(read()?.system)).await?
        }
        Arguments { matrix: None, matrix_file: Some(matrix), session_id: None } => {
            let root = call.file_root()?;
            analyze(&call, memory, move |memory| root.read_matrix(&matrix, memory)).await?
        }
        Arguments { matrix: None, matrix_file: None, session_id: Some(name) } => {
            let session = call.resolve(&name).await?;
            let _slot = download_slot(&call.access).await?;
            let (SystemSnapshot { matrix, b, .. }, mut memory) =
                call.access.node.reserved_system(session).await?;
            // The analysis transposes the matrix.
            memory.grow(memory.bytes())?;
            let system = || LinearSystem::new(matrix, b).expect("a session's system is valid");
            analyze(&call, memory, |_| Ok(system())).await?
        }
        _ => return Err(invalid_arguments("expected exactly one argument").into()),
    };
    Ok(Output::new(describe(&analysis), &analysis))
}

async fn analyze(
    call: &Call,
    mut memory: Reservation,
    read: impl FnOnce(&mut Reservation) -> Result<LinearSystem, Problem> + Send + 'static,
) -> Result<Analysis, HttpProblem> {
    let analyze = move || read(&mut memory).map(|system| Analysis::new(&system));
    Ok(call.access.decoder.decode_in_background(analyze).await??)
}

fn describe(analysis: &Analysis) -> String {
    let Analysis { order, nonzeros, components, .. } = analysis;
    let symmetry =
        if analysis.symmetry.holds_up_to_rounding() { "symmetric" } else { "not symmetric" };
    let mut text = format!(
        "{order} × {order}, {nonzeros} nonzeros, {symmetry}; connected components: {}. Methods:",
        components.count
    );
    for suitability in &analysis.suitability {
        let verdict = format!("{:?}", suitability.verdict).to_lowercase();
        let _ = write!(text, "\n{} ({verdict}): {}", suitability.method, suitability.reason);
    }
    text
}
