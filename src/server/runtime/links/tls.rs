//! Cluster links over TLS 1.3 with raw Ed25519 public keys (RFC 7250). They share the HTTP port and
//! are distinguished from clients by ALPN.
//!
//! A node generates a key pair on each start and publishes the public key in its lease. The
//! handshake proves that each side holds the key it presents. Whether that is the expected key is
//! checked after the handshake, before any data is sent.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{StartHandshake, TlsConnector};
use weir_policy::ids::PublicKey;

use crate::crypto::tls_provider;
use crate::links::{ByteStream, Links};

const ALPN: &[u8] = b"weir-link";
/// DER prefix of an Ed25519 key in a `SubjectPublicKeyInfo` (RFC 8410 §4).
const SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// A node's ephemeral key pair, with the TLS client and server configurations that use it.
#[derive(Debug)]
pub struct TlsLinks {
    key: PublicKey,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl TlsLinks {
    /// Generates a new key pair. The private key never leaves the process.
    pub fn generate() -> Self {
        Self::with_presented_key(|key| key)
    }

    fn with_presented_key(presented: impl FnOnce(PublicKey) -> PublicKey) -> Self {
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
            .expect("the system random number generator is available");
        let private =
            any_eddsa_type(&pair.as_ref().into()).expect("ring can parse a key that it generated");
        let key = presented(
            private
                .public_key()
                .and_then(|spki| parse_spki(&spki))
                .expect("the generated key is Ed25519"),
        );
        let certified_key =
            Arc::new(CertifiedKey::new(vec![[SPKI_PREFIX, &key.0].concat().into()], private));

        let provider = tls_provider();
        let verifier = Arc::new(RawKeyVerifier(provider.signature_verification_algorithms));

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                Arc::clone(&certified_key),
            )));
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(certified_key)));
        server.alpn_protocols = vec![ALPN.to_vec()];
        server.send_tls13_tickets = 0;

        Self { key, client: Arc::new(client), server: Arc::new(server) }
    }

    pub fn key(&self) -> PublicKey {
        self.key
    }

    /// Returns whether `hello` comes from another node rather than an HTTP client.
    pub fn is_peer_hello(hello: &ClientHello<'_>) -> bool {
        hello.alpn().is_some_and(|mut offered| offered.any(|name| name == ALPN))
    }

    /// Completes a peer's handshake. Returns the stream and the key that the peer proved to hold;
    /// the caller must still authorize that key.
    ///
    /// # Errors
    /// Fails if the peer does not prove possession of a key, or disconnects.
    pub async fn accept(
        &self,
        handshake: StartHandshake<impl ByteStream + 'static>,
    ) -> io::Result<(Box<dyn ByteStream>, PublicKey)> {
        let stream = handshake.into_stream(Arc::clone(&self.server)).await?;
        let key = peer_key(stream.get_ref().1)?;
        Ok((Box::new(stream), key))
    }
}

impl Links for TlsLinks {
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let connector = TlsConnector::from(Arc::clone(&self.client));
        Box::pin(async move {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let stream = connector.connect(address.ip().into(), socket).await?;
            if peer_key(stream.get_ref().1)? == key {
                Ok(Box::new(stream) as _)
            } else {
                Err(io::Error::other(
                    "the node at this address presented an unexpected key; it may have restarted, \
                     or its `--advertise` address may be wrong",
                ))
            }
        })
    }
}

fn parse_spki(spki: &[u8]) -> Option<PublicKey> {
    spki.strip_prefix(SPKI_PREFIX)?.try_into().ok().map(PublicKey)
}

fn peer_key(connection: &CommonState) -> io::Result<PublicKey> {
    let presented =
        connection.peer_certificates().and_then(|presented| parse_spki(presented.first()?));
    presented.ok_or_else(|| {
        io::Error::other("the peer did not present an Ed25519 key; check that it is a weir node")
    })
}

/// A verifier that accepts any raw public key with a valid handshake signature.
#[derive(Debug)]
struct RawKeyVerifier(WebPkiSupportedAlgorithms);

/// Implements the methods shared by rustls's client and server verifier traits.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for RawKeyVerifier {
    check_signatures!();

    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for RawKeyVerifier {
    check_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;
    use tokio::net::TcpListener;
    use tokio_rustls::LazyConfigAcceptor;

    use super::*;

    /// Returns whether `client` accepts `server` as the holder of `expected`, and the client key
    /// that `server` authenticated.
    async fn handshake(
        client: &TlsLinks,
        server: &TlsLinks,
        expected: PublicKey,
    ) -> (bool, Option<PublicKey>) {
        let tcp_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let accepted = async {
            let socket = tcp_listener.accept().await.unwrap().0;
            server.accept(LazyConfigAcceptor::new(Default::default(), socket).await?).await
        };
        let (connected, accepted) =
            join(client.connect(tcp_listener.local_addr().unwrap(), expected), accepted).await;
        (connected.is_ok(), accepted.ok().map(|(_, key)| key))
    }

    #[tokio::test]
    async fn handshake_requires_possession_of_the_expected_key() {
        let one = TlsLinks::generate();
        let other = TlsLinks::generate();
        let impostor = TlsLinks::with_presented_key(|_| other.key());
        assert_eq!(handshake(&one, &other, other.key()).await, (true, Some(one.key())));
        assert!(!handshake(&one, &TlsLinks::generate(), other.key()).await.0);
        assert!(!handshake(&one, &impostor, other.key()).await.0);
        assert_eq!(handshake(&impostor, &one, one.key()).await.1, None);
    }
}
