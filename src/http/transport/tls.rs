//! TLS between a socket and HTTP. The certificate may be replaced while the server runs.
//!
//! Its files are looked at with each handshake, and read again when they have changed. So every new connection sees
//! the new certificate, and old connections go on as they are. Files that cannot be used change nothing.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use actix_http::Protocol;
use actix_web::rt::net::TcpStream;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::http::transport::connection::ConnectionIo;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::clock::Clock;
use crate::runtime::file_version::FileVersion;

/// What HTTP is spoken over: plain on the left, encrypted on the right.
pub type Transport = Either<ConnectionIo, Box<TlsStream<ConnectionIo>>>;

/// The first byte of every client that speaks TLS (RFC 8446 §5.1).
pub const TLS_HANDSHAKE_BYTE: u8 = 22;

/// A certificate and its key, as their files stand.
#[derive(Debug)]
pub struct TlsAcceptor {
    certificate: PathBuf,
    key: PathBuf,
    clock: Clock,
    state: Mutex<ReloadState>,
}

#[derive(Debug)]
struct ReloadState {
    /// With the last certificate that could be used.
    config: Arc<ServerConfig>,
    /// That certificate itself.
    leaf: CertificateDer<'static>,
    /// The files as they were read last; `None` where they have to be read again.
    file_versions: Option<[FileVersion; 2]>,
    /// Why what was read last is not used.
    last_error: Option<TlsError>,
}

/// Why a certificate cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("expected {expected} at {}: {found}", file.display())]
    Unreadable { file: PathBuf, found: String, expected: &'static str },
    #[error("the key in {} does not fit the first certificate in {}: {found}", key.display(), certificate.display())]
    KeyMismatch { certificate: PathBuf, key: PathBuf, found: String },
}

impl TlsAcceptor {
    /// Reads both files, which are PEM: the certificate with those that vouch for it behind it, and its private key.
    ///
    /// # Errors
    /// One of them cannot be read, or they do not fit together.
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

    /// Finishes the handshake that a client has begun.
    ///
    /// # Errors
    /// The two do not agree, or the client has gone.
    pub async fn accept(
        &self,
        handshake: StartHandshake<ConnectionIo>,
    ) -> io::Result<(Transport, Protocol)> {
        let encrypted = handshake.into_stream(self.config()).await?;
        let protocol = match encrypted.get_ref().1.alpn_protocol() {
            Some(b"h2") => Protocol::Http2,
            _ => Protocol::Http1,
        };
        Ok((Transport::Right(Box::new(encrypted)), protocol))
    }

    /// What a handshake that begins now goes by.
    fn config(&self) -> Arc<ServerConfig> {
        // Nothing that could panic leaves it half changed.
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
                            "{} has changed, and is used from now on",
                            self.certificate.display()
                        );
                    }
                    *state = ReloadState { config, leaf, last_error: None, ..*state };
                }
                Err(error) if state.last_error.as_ref() == Some(&error) => {}
                Err(error) => {
                    tracing::warn!("the certificate from before stays in use: {error}");
                    state.last_error = Some(error);
                }
            }
        }
        Arc::clone(&state.config)
    }
}

/// What a handshake goes by, and the certificate that it shows.
fn load(
    certificate: &Path,
    key: &Path,
) -> Result<(Arc<ServerConfig>, CertificateDer<'static>), TlsError> {
    let chain = read_pem(certificate, "a certificate in PEM", |text| {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>()?;
        if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) }
    })?;
    let leaf = chain[0].clone();
    let private_key =
        read_pem(key, "a private key in PEM that is not encrypted", PrivateKeyDer::from_pem_slice)?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has what TLS 1.2 and 1.3 need")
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
    // A pipe could not be read a second time, and would hold all connections up.
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        return Err(unreadable("it is no regular file".to_owned()));
    }
    let text = fs::read(file).map_err(|error| unreadable(error.to_string()))?;
    parse(&text).map_err(|error| match error {
        pem::Error::NoItemsFound => unreadable("there is none in it".to_owned()),
        error => unreadable(error.to_string()),
    })
}

/// Tells a client that speaks plain HTTP to use TLS.
pub async fn reject_plaintext(mut socket: TcpStream) -> io::Result<()> {
    let mut problem =
        Problem::new(ProblemKind::HttpsRequired, "the request came without encryption")
            .with_hint("begin the address with https:// instead of http://")
            .to_json();
    problem.push(b'\n');
    let head = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n",
        problem.len()
    );
    socket.write_all(&[head.as_bytes(), &problem].concat()).await?;
    socket.shutdown().await?;
    // The answer is lost to a client whose data meets a closed connection.
    copy(&mut socket, &mut sink()).await.map(drop)
}
