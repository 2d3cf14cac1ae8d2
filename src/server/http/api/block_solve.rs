//! `POST /api/v1/sessions/{id}/solve`: solves `A X = B` or `Aᵀ X = B` with a session's matrix.
//!
//! The node that receives the request factorizes a snapshot of `A` on its blocking pool. The
//! session only makes the copy, and the result does not depend on its history.

use std::sync::Arc;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::ids::SystemVersion;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::block::{BlockSolveRequest, BlockSolveResponse, SolvedBlock};
use weir_protocol::queries::system::SystemSnapshot;
use weir_runtime::measurement::Measurement;
use weir_solver::{Factorization, Matrix, Options, Orientation};

use crate::access::{Access, AccessRule};
use crate::api::cancel::CancelOnDrop;
use crate::api::download::{NPZ, reserved_response};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::decoder::BlockJob;
use crate::request::negotiation::negotiate;
use crate::request::params::VersionParams;
use crate::request::params::{params, parse_session_name};

/// Memory per entry of a solution, with its JSON text.
const BYTES_PER_VALUE: usize = 48;
/// Memory for the residual and the error bound of a solution, with their JSON text.
const BYTES_PER_SOLUTION: usize = 512;

#[derive(Deserialize, JsonSchema)]
struct BlockParams {
    /// Solve `Aᵀ X = B` instead.
    #[serde(default)]
    transposed: bool,
    #[serde(flatten)]
    version: VersionParams,
}

pub(crate) const SOLVE_BLOCK: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/solve",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(solve_block),
    operation: |operation| {
        use ProblemKind::*;
        let archive = |description: &str| json!({ "type": "string", "format": "binary", "description": description });
        let request =
            archive("The array `b`: a vector, or n × k with one right-hand side per column.");
        let response = archive(
            "The arrays `x` (n × k); `residual_norms`, `error_bounds` and `error_bound_kinds` \
             (length k); and the scalars `iterative` and `system_version`.",
        );
        let version = json!({ "type": "integer", "format": "int64", "minimum": 0 });
        operation
            .named("solveBlock", Tag::Sessions, "Solve for other right-hand sides")
            .description(
                "Solves `A X = B` for the matrix of the current version, and returns each solution \
                 with its residual and error bound. The session is unchanged. The node caches the \
                 factorization of `A` for the next request.",
            )
            .query::<BlockParams>()
            .typed_body::<BlockSolveRequest>("application/json")
            .body_example("application/json", BlockSolveRequest::example())
            .body(NPZ, request)
            .json::<BlockSolveResponse<'_>>(200, "The solutions")
            .content(200, NPZ, response)
            .header(200, "weir-system-version", "The version of the system.", version)
            .problems(&[UnknownSession, SessionEnded, SolutionNotReady, TooManySessions])
            .problems(&[InsufficientMemory, InvalidSystem, Singular, PrecisionLimit, MemoryBudget])
            .problems(&[IterationLimit, Breakdown, Indefinite, Diverged, Stagnated])
    },
};

/// Handles a block solve. The computation is cancelled if the client disconnects.
async fn solve_block(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", NPZ])?;
    let name = parse_session_name(&path)?;
    let BlockParams { transposed, version } = params(&request)?;
    let orientation = if transposed { Orientation::Transposed } else { Orientation::Normal };
    let access = access.at_least(version.at_least);
    let session = access.authorize_session(name).await?;

    let BlockJob { b, reservation, queue_permit } =
        access.decoder.read_block(&request, payload).await?;

    let cancel_guard = CancelOnDrop::default();
    let mut version = SystemVersion::default();
    // The snapshot is taken only when its turn has come, so that queued requests hold none.
    let prepare = async {
        let (SystemSnapshot { system_version, matrix, .. }, mut memory) =
            access.node.reserved_system(session).await?;
        version = system_version;
        let cancel = cancel_guard.token();

        let unknowns = matrix.rows();
        let values = b.values.len();
        b.check_length(unknowns)?;
        let bytes = BYTES_PER_VALUE * values + BYTES_PER_SOLUTION * (values / unknowns);
        memory.grow(bytes as u64)?;

        let cached = memory.cached::<Factorization>(session);
        let node = access.node.clone();
        let max_memory_bytes = access.decoder.reserve_solver(&mut memory, &matrix)?;
        Ok(move || {
            let _reservation = reservation;

            let factorization = match cached.filter(|cached| cached.is_factorization_of(&matrix)) {
                Some(cached) => cached,
                None => {
                    node.measure(Measurement::QueryFactorized);
                    let options = Options { max_memory_bytes, ..Options::default() };
                    let matrix = Matrix::from(matrix);
                    let factorization = Factorization::new_with(matrix, &options, &cancel);
                    Arc::new(factorization.map_err(solver_problem)?)
                }
            };

            let solution = factorization
                .solve_with_bounds(&b.values, orientation, &cancel)
                .map_err(solver_problem)?;
            if !factorization.is_iterative() {
                memory.cache(session, Arc::clone(&factorization), factorization.memory_bytes());
            }

            let warnings = b.warnings;
            let solved =
                SolvedBlock { session: name, system_version, unknowns, solution, warnings };
            let body = if format == NPZ { solved.into_npz() } else { solved.into_json() };
            Ok((body, memory, queue_permit))
        })
    };

    let (body, memory, queue_permit) = access.decoder.run_query(prepare).await?;
    access.revalidate().await?;

    let mut head = HttpResponse::Ok();
    head.content_type(format)
        .insert_header(("cache-control", "no-store"))
        .insert_header(("weir-system-version", version.0.to_string()));
    Ok(reserved_response(&access, head, body, memory, queue_permit))
}

fn solver_problem(error: weir_solver::Error) -> Problem {
    let hint = error.hint().map(str::to_owned);
    Problem { hint, ..Problem::new(ProblemKind::from_solver_error(&error), error.to_string()) }
}
