//! The address, TLS settings and API key with which the load generator reaches one node.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use actix_web::http::Uri;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(crate) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

#[derive(Clone)]
pub(crate) struct Endpoint {
    address: SocketAddr,
    /// The `host` and `authorization` lines of every request.
    headers: Arc<str>,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Endpoint {
    /// Returns the endpoint of a server on this machine, without authentication.
    pub(crate) fn local(address: SocketAddr) -> Self {
        Self { address, headers: crate::http::HOST.into(), tls: None }
    }

    /// Resolves a URL such as `https://node-1.example.com:3000`. The API key is `WEIR_KEY`, and
    /// `SSL_CERT_FILE` replaces the system's certificate authorities.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let expected = || "expected a URL such as `https://HOST:PORT`, without a path".to_owned();
        let url: Uri = url.parse().map_err(|_| expected())?;
        let (is_tls, default_port) = match (url.scheme_str(), url.path()) {
            (Some("http"), "/") => (false, 80),
            (Some("https"), "/") => (true, 443),
            _ => return Err(expected()),
        };
        let authority = url.authority().ok_or_else(expected)?;
        let host = authority.host().trim_matches(['[', ']']);
        let addresses = (host, authority.port_u16().unwrap_or(default_port)).to_socket_addrs();
        let mut addresses =
            addresses.map_err(|error| format!("cannot resolve `{host}`: {error}"))?;
        let address = addresses
            .find(|address| std::net::TcpStream::connect(address).is_ok())
            .ok_or(format!("cannot connect to {authority}"))?;
        let mut headers = format!("host: {authority}\r\n");
        if let Ok(key) = std::env::var("WEIR_KEY") {
            headers += &format!("authorization: Bearer {}\r\n", key.trim());
        }
        let name = ServerName::try_from(host.to_owned()).map_err(|_| expected())?;
        Ok(Self { address, headers: headers.into(), tls: is_tls.then(|| (connector(), name)) })
    }

    pub(crate) fn headers(&self) -> &str {
        &self.headers
    }

    pub(crate) async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        Ok(match &self.tls {
            Some((connector, name)) => Box::new(connector.connect(name.clone(), socket).await?),
            None => Box::new(socket),
        })
    }
}

fn connector() -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let config = ClientConfig::builder_with_provider(weir_runtime::crypto::tls_provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
}
