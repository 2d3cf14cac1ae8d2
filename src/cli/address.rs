//! Parsers for flags that take a socket address, a host name or an origin.

use std::net::{SocketAddr, ToSocketAddrs};

/// Parses `HOST:PORT`, resolving a host name and preferring IPv4.
pub(crate) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let resolved = text.to_socket_addrs().ok().and_then(|mut addresses| {
        let all: Vec<SocketAddr> = addresses.by_ref().collect();
        all.iter().find(|address| address.is_ipv4()).or(all.first()).copied()
    });
    resolved.ok_or_else(|| {
        "expected HOST:PORT, such as 127.0.0.1:3001 or localhost:3001, with a host that resolves"
            .to_owned()
    })
}

/// Parses an address that other nodes can connect to: not a wildcard, not multicast, and not port
/// 0.
pub(crate) fn parse_reachable(text: &str) -> Result<SocketAddr, String> {
    let address = parse_address(text)?;
    if address.ip().is_unspecified() || address.ip().is_multicast() || address.port() == 0 {
        Err("expected an address that other nodes can connect to, such as 10.0.0.7:3000 \
                     (not 0.0.0.0, a multicast address or port 0)"
            .to_owned())
    } else {
        Ok(address)
    }
}

/// Parses a bare host name. A scheme, port or path is rejected, because it would never match a
/// request's host.
pub(crate) fn parse_host(text: &str) -> Result<String, String> {
    let name = text.trim().strip_suffix('.').unwrap_or(text.trim());
    let is_address = name.starts_with('[') && name.ends_with(']');
    let is_name = !name.is_empty() && !name.contains([':', '/', '@', ' ']);
    if is_address || is_name {
        Ok(name.to_owned())
    } else {
        Err("expected a host name without scheme, port or path, such as weir.example, or \
                      an IPv6 address in brackets"
            .to_owned())
    }
}

/// Parses `*` or an origin, and returns it as a browser sends it: in lowercase, without a final
/// slash and without the scheme's default port. Anything else would never match a request's origin.
pub(crate) fn parse_origin(text: &str) -> Result<String, String> {
    let origin = text.trim().to_ascii_lowercase();
    // A page that was opened from a file has the origin `null`.
    if origin == "*" || origin == "null" {
        return Ok(origin);
    }

    let parts = origin.trim_end_matches('/').split_once("://");
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    let is_valid = |part: &str| !part.is_empty() && part.bytes().all(is_allowed);
    let Some((scheme, authority)) =
        parts.filter(|(scheme, authority)| is_valid(scheme) && is_valid(authority))
    else {
        return Err("expected `*`, or an origin with a scheme and without a path or a wildcard, \
                    such as http://localhost:5173"
            .to_owned());
    };

    let without_default_port = match scheme {
        "http" => authority.strip_suffix(":80"),
        "https" => authority.strip_suffix(":443"),
        _ => None,
    };
    Ok(format!("{scheme}://{}", without_default_port.unwrap_or(authority)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_rejects_scheme_and_port() {
        for (text, expected) in [
            ("weir.example", Some("weir.example")),
            (" weir.example. ", Some("weir.example")),
            ("[2001:db8::1]", Some("[2001:db8::1]")),
            ("*", Some("*")),
            ("weir.example:3000", None),
            ("https://weir.example", None),
            ("", None),
        ] {
            assert_eq!(parse_host(text).ok().as_deref(), expected, "`{text}`");
        }
    }
}
