//! `GET /api/v1/sessions/{id}/picture`: a layout for visualizing a session's solution.

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::picture::PictureResponse;
use weir_session::query::SessionPicture;

use crate::access::{Access, AccessRule};
use crate::api::download::reserved_json;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::VersionParams;
use crate::request::params::{at_least_param, parse_session_name};

pub(crate) const GET_PICTURE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/picture",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(picture),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getPicture", Tag::Sessions, "Get a layout for plotting")
            .description(
                "Returns the positions of the unknowns and the edges between them, as a grid or a \
                 graph. There is no layout if `x` is best plotted against its index.",
            )
            .query::<VersionParams>()
            .json::<PictureResponse>(200, "The layout")
            .problems(&[UnknownSession, NotAcceptable, SessionEnded, SolutionNotReady, Busy])
            .problems(&[TooManySessions, InsufficientMemory])
    },
};

async fn picture(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let access = access.at_least(at_least_param(&request)?);
    let session = access.authorize_session(name).await?;
    let result = access.node.picture(session).await.map_err(Problem::from)?;
    let SessionPicture { system_version, unknowns, picture } = result;
    let document = PictureResponse::new(name, system_version, unknowns, picture);
    Ok(reserved_json(&access, &document)?)
}
