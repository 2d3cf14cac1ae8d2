//! Outgoing HTTP and HTTPS requests, which trust the system's certificate authorities.
//!
//! awc can load those itself, but panics if a file is unreadable, even for plain HTTP.

use std::io::ErrorKind;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use awc::error::{ConnectError, SendRequestError};
use awc::{Client, Connector};
use rustls::{ClientConfig, RootCertStore};
use rustls_native_certs::{CertificateResult, load_native_certs};
use weir_runtime::crypto::tls_provider;

static AUTHORITIES: LazyLock<CertificateResult> = LazyLock::new(load_native_certs);

/// Builds a client that waits at most `timeout` for the headers of a response, and follows no
/// redirects.
pub fn build(timeout: Duration) -> Client {
    let connector = Connector::new().rustls_0_23(tls_config());
    Client::builder().connector(connector).timeout(timeout).disable_redirects().finish()
}

/// Returns a TLS configuration that trusts the certificate authorities that could be read.
/// [`describe_error`] reports the others.
pub fn tls_config() -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(AUTHORITIES.certs.iter().cloned());
    let mut tls = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(tls)
}

/// Describes a failed request. For a failed TLS handshake, it also says why certificate
/// authorities could not be read, if so.
pub fn describe_error(error: &SendRequestError) -> String {
    let is_handshake = matches!(
        error,
        SendRequestError::Connect(ConnectError::Io(cause)) if cause.kind() == ErrorKind::InvalidData
    );
    match AUTHORITIES.errors.first() {
        Some(unreadable) if is_handshake => {
            format!("{error}; {unreadable}; check SSL_CERT_FILE and SSL_CERT_DIR")
        }
        _ => error.to_string(),
    }
}
