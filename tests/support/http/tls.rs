//! TLS certificates, an HTTPS server, and a tunnel to it for the plain test clients.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::task::LocalSet;
use tokio_rustls::TlsConnector;
use weir_http::server::HttpConfig;
use weir_http::transport::tls::TlsAcceptor;
use weir_runtime::config::NodeConfig;

use crate::support::http::server::TestServer;

/// A self-signed TLS certificate for 127.0.0.1, and its private key.
pub(crate) struct Certificate {
    pub dir: TempDir,
    pub path: PathBuf,
    pub key: PathBuf,
}

impl Certificate {
    /// Returns a copy of a certificate in `tls/`, which is valid from 2020 to 2120.
    pub(crate) fn first() -> Self {
        Self::from_pem(include_str!("tls/first-cert.pem"), include_str!("tls/first-key.pem"))
    }

    /// Works like [`first`](Self::first), but the certificate has another key.
    pub(crate) fn second() -> Self {
        Self::from_pem(include_str!("tls/second-cert.pem"), include_str!("tls/second-key.pem"))
    }

    fn from_pem(certificate: &str, private_key: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [path, key] = ["cert.pem", "key.pem"].map(|name| dir.path().join(name));
        fs::write(&path, certificate).unwrap();
        fs::write(&key, private_key).unwrap();
        Self { dir, path, key }
    }

    /// Returns the server flags for serving this certificate.
    pub(crate) fn args(&self) -> [&str; 4] {
        ["--tls-cert", self.path.to_str().unwrap(), "--tls-key", self.key.to_str().unwrap()]
    }
}

/// Starts an HTTPS server with `certificate`. The test clients do not support TLS, so the server's
/// `address` is replaced with a tunnel.
pub(crate) fn start(
    certificate: &Certificate,
    configure: impl FnOnce(&mut HttpConfig, &mut NodeConfig),
) -> TestServer {
    let mut server = TestServer::with_config(|http, node| {
        http.tls = Some(Arc::new(
            TlsAcceptor::from_pem_files(&certificate.path, &certificate.key).unwrap(),
        ));
        configure(http, node);
    });
    server.address = tunnel(server.address, certificate);
    server
}

/// Starts a tunnel that forwards plain connections to `server` over TLS, and returns its address.
/// Each connection trusts only the certificate that is in the file at that time.
#[allow(clippy::disallowed_methods, reason = "the idle thread ends with the process")]
pub(crate) fn tunnel(server: SocketAddr, certificate: &Certificate) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();
    let certificate = certificate.path.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                let connector = connector_trusting(&certificate);
                tokio::task::spawn_local(async move {
                    let socket = tokio::net::TcpStream::connect(server).await?;
                    let mut server =
                        connector.connect(ServerName::from(server.ip()), socket).await?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        })
    });
    address
}

fn connector_trusting(certificate: &Path) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificate).unwrap()).unwrap();
    let provider = weir_runtime::crypto::tls_provider();
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    Arc::new(config).into()
}
