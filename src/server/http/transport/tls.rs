//! TLS termination with certificate reloading.
//!
//! The certificate and key files are checked at every handshake and reloaded if they have changed.
//! New connections use the new certificate, and existing ones are unaffected. If the files are
//! invalid, the previous certificate stays active.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use actix_http::Protocol;
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::crypto::tls_provider;
use weir_runtime::file_version::FileVersion;
use x509_cert::der::Decode;

use crate::transport::connection::ConnectionIo;

/// The byte stream under HTTP: `Left` is plain TCP, `Right` is TLS.
pub type Transport = Either<ConnectionIo, Box<TlsStream<ConnectionIo>>>;

/// The first byte of a TLS connection: the `handshake` record type (RFC 8446 §5.1).
pub(crate) const TLS_HANDSHAKE_BYTE: u8 = 22;

/// Accepts TLS connections, and reloads the certificate and key when their files change.
#[derive(Debug)]
pub struct TlsAcceptor {
    certificate: PathBuf,
    key: PathBuf,
    clock: Clock,
    state: Mutex<ReloadState>,
}

#[derive(Debug)]
struct ReloadState {
    /// The rustls server configuration built from the last certificate and key that loaded
    /// successfully.
    config: Arc<ServerConfig>,
    /// The server's own TLS certificate (the first in its chain) that is currently in use.
    leaf: Leaf,
    /// Versions of the certificate and key files at the last read, or `None` to force a reload.
    file_versions: Option<[FileVersion; 2]>,
    /// Why the last reload of the TLS certificate and key files failed, if it did.
    last_error: Option<TlsError>,
}

#[derive(Debug, PartialEq, Eq)]
struct Leaf {
    der: CertificateDer<'static>,
    expires_at: Timestamp,
}

/// An error in loading a TLS certificate or private key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("expected {expected} in {}: {found}; check `--tls-cert` and `--tls-key`", file.display())]
    Unreadable { file: PathBuf, found: String, expected: &'static str },
    #[error("the private key in {} does not match the first certificate in {}: {found}; check \
         `--tls-key`, and put the server's certificate first in the chain", key.display(), certificate.display())]
    KeyMismatch { certificate: PathBuf, key: PathBuf, found: String },
}

impl TlsAcceptor {
    /// Loads a certificate chain (leaf first) and its private key from PEM files.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, or if the key does not match the certificate.
    pub fn from_pem_files(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let (config, leaf) = load(certificate, key)?;
        let state = ReloadState { config, leaf, file_versions: None, last_error: None };
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            clock: Clock::system(),
            state: Mutex::new(state),
        })
    }

    /// Completes a TLS handshake, and returns the stream with the HTTP version negotiated by ALPN.
    ///
    /// # Errors
    /// Fails if negotiation fails or the client disconnects.
    pub async fn accept(
        &self,
        handshake: StartHandshake<ConnectionIo>,
    ) -> io::Result<(Transport, Protocol)> {
        let encrypted = handshake.into_stream(self.reload_if_changed()).await?;
        let (_, tls) = encrypted.get_ref();
        let protocol = match tls.alpn_protocol() {
            Some(b"h2") => Protocol::Http2,
            _ => Protocol::Http1,
        };
        Ok((Transport::Right(Box::new(encrypted)), protocol))
    }

    /// Returns the end of the current certificate's validity, reloading the files if they have changed.
    pub fn expires_at(&self) -> Timestamp {
        self.reload_if_changed();
        self.state.lock().unwrap_or_else(PoisonError::into_inner).leaf.expires_at
    }

    /// Reloads the files if they have changed, and returns the TLS configuration in force.
    fn reload_if_changed(&self) -> Arc<ServerConfig> {
        // Ignoring poison is safe: no panic can leave the state partially updated.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let version = |file: &Path| FileVersion::read(file, &self.clock);
        let versions = version(&self.certificate).zip(version(&self.key));
        let versions = versions.map(<[FileVersion; 2]>::from);

        if versions.is_none() || state.file_versions != versions {
            state.file_versions = versions;
            match load(&self.certificate, &self.key) {
                Ok((config, leaf)) => {
                    if leaf != state.leaf {
                        tracing::info!(
                            event = "tls_reloaded",
                            "reloaded the TLS certificate from {}",
                            self.certificate.display()
                        );
                    }
                    *state = ReloadState { config, leaf, last_error: None, ..*state };
                }
                Err(error) if state.last_error.as_ref() == Some(&error) => {}
                Err(error) => {
                    tracing::warn!(
                        event = "tls_reload_failed",
                        "cannot reload the TLS certificate, so the previous one stays active: {error}"
                    );
                    state.last_error = Some(error);
                }
            }
        }
        Arc::clone(&state.config)
    }
}

/// Reads the PEM certificate chain and private key files, and returns the TLS server configuration
/// and its leaf certificate.
fn load(certificate: &Path, key: &Path) -> Result<(Arc<ServerConfig>, Leaf), TlsError> {
    let chain = read_pem(certificate, "a PEM certificate", |text| {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>()?;
        if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) }
    })?;

    let parsed =
        x509_cert::Certificate::from_der(&chain[0]).map_err(|error| TlsError::Unreadable {
            file: certificate.to_owned(),
            found: error.to_string(),
            expected: "an X.509 certificate",
        })?;
    let expiry = parsed.tbs_certificate().validity().not_after.to_unix_duration();
    let expires_at = Timestamp { unix_microseconds: expiry.as_micros() as i64 };
    let leaf = Leaf { der: chain[0].clone(), expires_at };

    let private_key =
        read_pem(key, "an unencrypted PEM private key", PrivateKeyDer::from_pem_slice)?;
    let mut config = ServerConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_no_client_auth()
        .with_single_cert(chain, private_key)
        .map_err(|error| TlsError::KeyMismatch {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            found: error.to_string(),
        })?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok((Arc::new(config), leaf))
}

fn read_pem<T>(
    file: &Path,
    expected: &'static str,
    parse: impl FnOnce(&[u8]) -> Result<T, pem::Error>,
) -> Result<T, TlsError> {
    let unreadable =
        |found: String| TlsError::Unreadable { file: file.to_owned(), found, expected };
    // A pipe cannot be reread, and reading it would block all connections.
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        return Err(unreadable("not a regular file".to_owned()));
    }
    let text =
        weir_formats::text::read_file(file).map_err(|error| unreadable(error.to_string()))?;
    parse(text.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => unreadable("none found".to_owned()),
        error => unreadable(error.to_string()),
    })
}

/// Responds to a plain HTTP request with a 400 error that tells the client to use HTTPS.
pub(crate) async fn reject_plaintext(mut socket: ConnectionIo) -> io::Result<()> {
    let mut problem =
        Problem::new(ProblemKind::HttpsRequired, "this server does not accept plain HTTP")
            .with_hint("use `https://` instead of `http://` in the URL")
            .to_json();
    problem.push(b'\n');
    let head = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n",
        problem.len()
    );
    socket.write_all(&[head.as_bytes(), &problem].concat()).await?;
    socket.shutdown().await?;
    // Drain the request: data arriving at a closed socket causes a reset, and the client would lose
    // the response.
    copy(&mut socket, &mut sink()).await.map(drop)
}
