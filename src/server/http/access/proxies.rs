//! Determines the client's IP address behind reverse proxies.

use std::net::IpAddr;
use std::str::FromStr;

use actix_web::HttpRequest;

/// The address or network of proxies whose `X-Forwarded-For` header is trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrustedProxy {
    address: IpAddr,
    /// Length of the CIDR prefix, in bits.
    prefix_len: u8,
}

impl FromStr for TrustedProxy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "expected an IP address or a CIDR network, such as 10.0.0.7 or 10.0.0.0/8";
        let (address, prefix_len) = match text.split_once('/') {
            Some((address, prefix_len)) => (address, Some(prefix_len)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| EXPECTED)?;
        let max_len = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix_len
            .map_or(Ok(max_len), |prefix_len| prefix_len.parse().map_err(|_| EXPECTED))?;
        if prefix_len > max_len { Err(EXPECTED) } else { Ok(Self { address, prefix_len }) }
    }
}

impl TrustedProxy {
    pub fn contains(&self, address: IpAddr) -> bool {
        let differs = match (self.address, address.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(other)) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros() < u32::from(self.prefix_len)
            }
            (IpAddr::V6(network), IpAddr::V6(other)) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros() < u32::from(self.prefix_len)
            }
            _ => true,
        };
        !differs
    }
}

/// Returns the client's address: the peer address or, if the peer is a trusted proxy, the last
/// untrusted address in `X-Forwarded-For`. Earlier entries may be forged.
pub(crate) fn client_address(request: &HttpRequest, proxies: &[TrustedProxy]) -> Option<IpAddr> {
    let is_trusted = |address: IpAddr| proxies.iter().any(|proxy| proxy.contains(address));
    let mut client = request.peer_addr()?.ip();
    let headers = request.headers().get_all("x-forwarded-for");
    // The client controls the bytes before the proxy's entry, so they may not be UTF-8.
    let headers: Vec<_> =
        headers.map(|header| String::from_utf8_lossy(header.as_bytes())).collect();
    let mut forwarded = headers.iter().rev().flat_map(|header| header.rsplit(','));
    while is_trusted(client)
        && let Some(previous_hop) = forwarded.next().and_then(|text| parse_address(text.trim()))
    {
        client = previous_hop;
    }
    Some(client)
}

/// Parses an IP address with an optional port, which some proxies append.
fn parse_address(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse().ok().map(|address: std::net::SocketAddr| address.ip());
    text.trim_matches(['[', ']']).parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn check(proxies: &[&str], peer: &str, forwarded: &[&str], expected: &str) {
        let proxies: Vec<TrustedProxy> = proxies.iter().map(|text| text.parse().unwrap()).collect();
        let mut request =
            TestRequest::default().peer_addr((peer.parse::<IpAddr>().unwrap(), 9).into());
        for header in forwarded {
            request = request.append_header(("x-forwarded-for", *header));
        }
        let found = client_address(&request.to_http_request(), &proxies);
        assert_eq!(found, Some(expected.parse().unwrap()), "{peer}, {forwarded:?}");
    }

    #[test]
    fn client_address_is_last_untrusted_hop() {
        check(&[], "10.0.0.1", &["1.1.1.1"], "10.0.0.1");
        check(&["10.0.0.1"], "10.0.0.1", &["6.6.6.6, 1.1.1.1"], "1.1.1.1");
        check(&["10.0.0.1"], "10.0.0.2", &["1.1.1.1"], "10.0.0.2");
        check(&["10.0.0.0/8"], "10.0.0.1", &["6.6.6.6, 1.1.1.1, 10.2.3.4"], "1.1.1.1");
        check(&["10.0.0.0/8"], "10.0.0.1", &["6.6.6.6", "1.1.1.1"], "1.1.1.1");
        check(&["10.0.0.0/8"], "10.0.0.1", &["1.1.1.1, nonsense"], "10.0.0.1");
        check(&["10.0.0.0/8"], "10.0.0.1", &["\u{e9}, 1.1.1.1"], "1.1.1.1");
        check(&["10.0.0.0/8"], "10.0.0.1", &[], "10.0.0.1");
        check(&["::1", "127.0.0.1"], "::ffff:127.0.0.1", &["1.1.1.1:4711"], "1.1.1.1");
        check(&["fd00::/8"], "fd12::1", &["[2001:db8::7]:80"], "2001:db8::7");
    }

    #[test]
    fn invalid_networks_are_rejected() {
        for text in ["", "10.0.0.0/33", "10.0.0/8", "weir.example", "::/129", "10.0.0.1/-1"] {
            assert!(text.parse::<TrustedProxy>().is_err(), "`{text}`");
        }
    }
}
