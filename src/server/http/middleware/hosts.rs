//! Validation of the `Host` header, as protection against DNS rebinding.
//!
//! If an attacker points a domain at 127.0.0.1, a local browser treats the attacker's page and this
//! server as the same origin. Only the requested host name reveals the attack. A server bound to
//! loopback therefore accepts only loopback names and the names that the operator allows.
//!
//! The attack needs a name. So a server with an allowlist also accepts IP addresses, which is how
//! the kubelet, load balancers and Prometheus address it.

use std::net::IpAddr;

use actix_web::body::{EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::HOST;
use actix_web::http::uri::Authority;
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, ResponseError};
use weir_protocol::problem::{Problem, ProblemKind};

use crate::error::HttpProblem;

/// The host names that the server accepts, on any port.
#[derive(Debug, Clone)]
pub(crate) struct AllowedHosts {
    allowlist: Vec<String>,
    allow_all: bool,
}

impl AllowedHosts {
    /// Allows loopback names and those in `allowlist`, where `*` allows all. A server that is not
    /// bound to loopback cannot know its own names, so it allows all if `allowlist` is empty.
    pub(crate) fn new(bind_address: IpAddr, allowlist: &[String]) -> Self {
        let is_unrestricted = allowlist.is_empty() && !bind_address.is_loopback();
        Self {
            allowlist: allowlist.to_vec(),
            allow_all: is_unrestricted || allowlist.iter().any(|name| name == "*"),
        }
    }

    /// Returns whether `authority` (`host[:port]`) is allowed.
    fn allows(&self, authority: &str) -> bool {
        if self.allow_all {
            return true;
        }
        let Ok(authority) = authority.parse::<Authority>() else { return false };
        let host = authority.host();
        let host = host.strip_suffix('.').unwrap_or(host);
        if self.allowlist.iter().any(|name| name.eq_ignore_ascii_case(host)) {
            return true;
        }
        match parse_address(host) {
            Some(address) if address.is_loopback() => true,
            // Some browsers let any page reach localhost as 0.0.0.0.
            Some(address) => !self.allowlist.is_empty() && !address.is_unspecified(),
            None => is_loopback_name(host),
        }
    }
}

/// Returns the IP address that `host` spells, such as `127.0.0.1` or `[::1]`.
fn parse_address(host: &str) -> Option<IpAddr> {
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => Some(IpAddr::V6(inner.parse().ok()?).to_canonical()),
        None => host.parse().ok().map(IpAddr::V4),
    }
}

/// Returns whether `host` is `localhost` or a subdomain of it. These never refer to another machine
/// (RFC 6761).
fn is_loopback_name(host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    host == "localhost" || host.ends_with(".localhost")
}

/// Middleware that rejects requests for a host name that is not allowed. Requests without a host
/// name pass, because browsers always send one.
pub(crate) async fn reject_unknown_hosts<B: MessageBody + 'static>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    let allowed = request.app_data::<Data<AllowedHosts>>();
    // HTTP/2 uses `:authority`, HTTP/1.1 uses `Host`, and a proxy request has both.
    let authority = request.uri().authority().map(|authority| Some(authority.as_str()));
    let headers = request.headers().get_all(HOST).map(|host| host.to_str().ok());
    let is_allowed = |host: Option<&str>| {
        host.is_some_and(|host| allowed.is_some_and(|allowed| allowed.allows(host)))
    };
    let rejected = authority.into_iter().chain(headers).find(|host| !is_allowed(*host));
    let rejected: Option<String> =
        rejected.map(|host| host.unwrap_or("(not ASCII)").chars().take(100).collect());
    let Some(host) = rejected else {
        return Ok(next.call(request).await?.map_into_left_body());
    };
    let detail = format!("the requested host `{host}` is not allowed");
    let problem = HttpProblem::from(Problem::new(ProblemKind::HostNotAllowed, detail).with_hint(
        "connect to `localhost`, or start the server with `--allow-host` set to this name, \
         without the port",
    ));
    Ok(request.into_response(problem.error_response()).map_into_right_body())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn check(bind_address: IpAddr, allowlist: &[&str], cases: &[(&str, bool)]) {
        let allowlist: Vec<String> = allowlist.iter().map(|&name| name.to_owned()).collect();
        let hosts = AllowedHosts::new(bind_address, &allowlist);
        for &(authority, expected) in cases {
            assert_eq!(hosts.allows(authority), expected, "`{authority}` with {allowlist:?}");
        }
    }

    #[test]
    fn loopback_server_allows_only_loopback_hosts() {
        for bind_address in [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)] {
            check(
                bind_address,
                &[],
                &[
                    ("localhost", true),
                    ("LocalHost.:3000", true),
                    ("weir.localhost:3000", true),
                    ("127.0.0.1:3000", true),
                    ("127.8.9.10", true),
                    ("[::1]:3000", true),
                    ("[::ffff:127.0.0.1]", true),
                    ("evil.example", false),
                    ("evil.example:3000", false),
                    ("localhost.evil.example", false),
                    ("evillocalhost", false),
                    ("127.0.0.1.evil.example", false),
                    ("localhost@evil.example", false),
                    ("10.0.0.1", false),
                    ("0.0.0.0:3000", false),
                    ("[::2]", false),
                    ("", false),
                    ("local host", false),
                ],
            );
        }
    }

    #[test]
    fn allowlist_extends_loopback_hosts() {
        check(
            Ipv4Addr::LOCALHOST.into(),
            &["Weir.example"],
            &[("weir.example:443", true), ("localhost", true), ("a.weir.example", false)],
        );
    }

    #[test]
    fn allowlist_admits_addresses_but_no_names_that_resemble_them() {
        check(
            Ipv4Addr::UNSPECIFIED.into(),
            &["weir.example"],
            &[
                ("192.0.2.7:3000", true),
                ("[2001:db8::7]:3000", true),
                ("192.0.2.7.evil.example", false),
                ("192.0.2.7@evil.example", false),
                ("0.0.0.0:3000", false),
                ("[::]", false),
                ("[::ffff:0.0.0.0]", false),
            ],
        );
    }

    #[test]
    fn public_server_checks_hosts_only_with_allowlist() {
        let unspecified = Ipv4Addr::UNSPECIFIED.into();
        check(unspecified, &[], &[("evil.example", true), ("10.0.0.1:3000", true)]);
        check(unspecified, &["weir.example"], &[("evil.example", false), ("weir.example", true)]);
        check(Ipv4Addr::LOCALHOST.into(), &["*"], &[("evil.example", true)]);
    }
}
