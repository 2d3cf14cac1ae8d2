//! The response headers that report the quotas to which a request was charged.

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage};
use weir_policy::quota::QuotaState;

/// Middleware that adds the `RateLimit` and `RateLimit-Policy` headers (IETF draft
/// `ratelimit-headers`, revision 12).
pub(crate) async fn add_rate_limit_headers<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let mut response = next.call(request).await?;
    let quota_states = response.request().extensions_mut().remove::<Vec<QuotaState>>();
    write_rate_limit_headers(response.headers_mut(), &quota_states.unwrap_or_default());
    Ok(response)
}

fn write_rate_limit_headers(headers: &mut HeaderMap, quota_states: &[QuotaState]) {
    if quota_states.is_empty() {
        return;
    }
    let list_header = |format_item: fn(&QuotaState) -> String| {
        let text = quota_states.iter().map(format_item).collect::<Vec<_>>().join(", ");
        HeaderValue::from_str(&text).expect("policy names and numbers are valid in a header")
    };
    let policies = list_header(|QuotaState { policy, quota, .. }| {
        format!("\"{policy}\";q={};w={}", quota.requests, quota.window.as_secs())
    });
    let usage = list_header(|QuotaState { policy, remaining, full_after, .. }| {
        format!("\"{policy}\";r={remaining};t={}", full_after.as_secs_f64().ceil())
    });
    headers.insert(HeaderName::from_static("ratelimit-policy"), policies);
    headers.insert(HeaderName::from_static("ratelimit"), usage);
}
