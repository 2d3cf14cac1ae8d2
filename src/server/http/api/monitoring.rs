//! `GET /metrics` and `GET /api/v1/cluster`. Neither is rate limited, so that monitoring keeps
//! working when its key has no quota left.

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_protocol::problem::ProblemKind;
use weir_protocol::status::cluster::ClusterStatus;

use crate::access::{Access, AccessRule};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;

pub(super) const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

const MONITORING: AccessRule = AccessRule::requires(Permission::Metrics).without_rate_limit();

pub(crate) const GET_METRICS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/metrics",
    access: MONITORING,
    handler: |route| route.to(metrics),
    operation: |operation| {
        operation
            .named("getMetrics", Tag::Server, "Get Prometheus metrics")
            .description("Returns the metrics of this node only. Scrape every node of a cluster.")
            .text(200, "text/plain", "The metrics, in the Prometheus text format")
    },
};

async fn metrics(access: Access) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    Ok(HttpResponse::Ok()
        .content_type(PROMETHEUS_TEXT)
        .insert_header(("cache-control", "no-store"))
        .body(access.node.metrics().await?))
}

pub(crate) const GET_CLUSTER: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/cluster",
    access: MONITORING,
    handler: |route| route.to(cluster),
    operation: |operation| {
        operation
            .named("getCluster", Tag::Server, "Get the cluster's status")
            .description(
                "Returns the load and alerts of every node, the validators, and the latencies of \
                 the last five minutes.",
            )
            .json::<ClusterStatus>(200, "The status")
            .problems(&[ProblemKind::NotAcceptable])
    },
};

async fn cluster(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let status = access.node.cluster_status().await?;
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(status))
}
