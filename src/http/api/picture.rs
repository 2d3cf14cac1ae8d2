//! `GET /api/v1/sessions/{id}/picture`: how `x` of a session may be drawn.

use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::Access;
use crate::http::error::HttpProblem;
use crate::http::request::address::{at_least_of, session_of};
use crate::http::request::negotiation::negotiate;
use crate::protocol::picture::PictureDocument;
use crate::protocol::problem::Problem;
use crate::session::question::SessionPicture;

/// Places for the unknowns, and what joins them; `x` itself is read from `…/solution`.
pub async fn picture(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let session = session_of(&path)?;
    let access = access.at_least(at_least_of(&request)?);
    let drawn = access.node.picture(session).await.map_err(Problem::from)?;
    let SessionPicture { system_version, unknowns, picture } = drawn;
    let document = PictureDocument::of(session, system_version, unknowns, picture);
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(document))
}
