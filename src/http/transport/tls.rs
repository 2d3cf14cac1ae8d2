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

use crate::http::transport::connection::Wire;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::clock::Clock;
use crate::runtime::file_version::FileVersion;

/// What HTTP is spoken over: plain on the left, encrypted on the right.
pub type Transport = Either<Wire, Box<TlsStream<Wire>>>;

/// The first byte of every client that speaks TLS (RFC 8446 §5.1).
pub const HANDSHAKE: u8 = 22;

/// A certificate and its key, as their files stand.
#[derive(Debug)]
pub struct Tls {
    certificate: PathBuf,
    key: PathBuf,
    clock: Clock,
    held: Mutex<Held>,
}

#[derive(Debug)]
struct Held {
    /// With the last certificate that could be used.
    config: Arc<ServerConfig>,
    /// That certificate itself.
    first: CertificateDer<'static>,
    /// The files as they were read last; `None` where they have to be read again.
    read: Option<[FileVersion; 2]>,
    /// Why what was read last is not used.
    fault: Option<TlsFault>,
}

/// Why a certificate cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsFault {
    #[error("expected {expected} at {}: {found}", file.display())]
    Unreadable { file: PathBuf, found: String, expected: &'static str },
    #[error("the key in {} does not fit the first certificate in {}: {found}", key.display(), certificate.display())]
    Unfit { certificate: PathBuf, key: PathBuf, found: String },
}

impl Tls {
    /// Reads both files, which are PEM: the certificate with those that vouch for it behind it, and its private key.
    ///
    /// # Errors
    /// One of them cannot be read, or they do not fit together.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, TlsFault> {
        let (config, first) = load(certificate, key)?;
        let held = Held { config, first, read: None, fault: None };
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            clock: Clock::system(),
            held: Mutex::new(held),
        })
    }

    /// Finishes the handshake that a client has begun.
    ///
    /// # Errors
    /// The two do not agree, or the client has gone.
    pub async fn accept(&self, begun: StartHandshake<Wire>) -> io::Result<(Transport, Protocol)> {
        let encrypted = begun.into_stream(self.config()).await?;
        let protocol = match encrypted.get_ref().1.alpn_protocol() {
            Some(b"h2") => Protocol::Http2,
            _ => Protocol::Http1,
        };
        Ok((Transport::Right(Box::new(encrypted)), protocol))
    }

    /// What a handshake that begins now goes by.
    fn config(&self) -> Arc<ServerConfig> {
        // Nothing that could panic leaves it half changed.
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let version = |file: &Path| FileVersion::of(file, &self.clock);
        let found = version(&self.certificate).zip(version(&self.key));
        let found = found.map(<[FileVersion; 2]>::from);
        if found.is_none() || held.read != found {
            held.read = found;
            match load(&self.certificate, &self.key) {
                Ok((config, first)) => {
                    if first != held.first {
                        tracing::info!(
                            "{} has changed, and is used from now on",
                            self.certificate.display()
                        );
                    }
                    *held = Held { config, first, fault: None, ..*held };
                }
                Err(fault) if held.fault.as_ref() == Some(&fault) => {}
                Err(fault) => {
                    tracing::warn!("the certificate from before stays in use: {fault}");
                    held.fault = Some(fault);
                }
            }
        }
        Arc::clone(&held.config)
    }
}

/// What a handshake goes by, and the certificate that it shows.
fn load(
    certificate: &Path,
    key: &Path,
) -> Result<(Arc<ServerConfig>, CertificateDer<'static>), TlsFault> {
    let chain = read(certificate, "a certificate in PEM", |text| {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>()?;
        if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) }
    })?;
    let first = chain[0].clone();
    let private =
        read(key, "a private key in PEM that is not encrypted", PrivateKeyDer::from_pem_slice)?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has what TLS 1.2 and 1.3 need")
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .map_err(|fault| TlsFault::Unfit {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            found: fault.to_string(),
        })?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok((Arc::new(config), first))
}

fn read<T>(
    file: &Path,
    expected: &'static str,
    parse: impl FnOnce(&[u8]) -> Result<T, pem::Error>,
) -> Result<T, TlsFault> {
    let unreadable =
        |found: String| TlsFault::Unreadable { file: file.to_owned(), found, expected };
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
pub async fn refuse_plain(mut socket: TcpStream) -> io::Result<()> {
    let mut problem =
        Problem::new(ProblemKind::HttpsRequired, "the request came without encryption")
            .with_way_out("begin the address with https:// instead of http://")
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
