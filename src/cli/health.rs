//! `weir health`: a health check for containers, which have no shell or HTTP client.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use awc::{Client, Connector};
use clap::Args;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use serde_json::Value;
use weir_runtime::crypto::tls_provider;

use crate::cli::address::parse_address;

const TIMEOUT: Duration = Duration::from_secs(4);

/// Check whether the server on this machine is ready
///
/// Prints the status from /health, and exits with code 0 if the server accepts sessions, or else 1.
/// It needs no key. It uses HTTPS if WEIR_TLS_CERT is set, and does not verify the certificate.
#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// Address on which the server listens
    #[arg(short, long, value_name = "ADDRESS", default_value = "127.0.0.1:3000", env = "WEIR_BIND", value_parser = parse_address)]
    bind: SocketAddr,
    /// Port on which the server listens; short for --bind 127.0.0.1:PORT
    #[arg(short, long, value_name = "PORT", conflicts_with = "bind")]
    port: Option<u16>,
    /// Use HTTPS
    #[arg(long)]
    tls: bool,
}

pub(crate) fn run(&HealthArguments { bind, port, tls }: &HealthArguments) -> ExitCode {
    let mut bind = port.map_or(bind, |port| (Ipv4Addr::LOCALHOST, port).into());
    if bind.ip().is_unspecified() {
        let is_v4 = bind.is_ipv4();
        bind.set_ip(if is_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let uses_tls = tls || std::env::var_os("WEIR_TLS_CERT").is_some();
    let url = format!("{}://{bind}/health", if uses_tls { "https" } else { "http" });
    match actix::System::new().block_on(fetch(&url)) {
        Ok((is_ready, status)) => {
            outln!("{status}");
            if is_ready { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            errln!("error: cannot read {url}: {error}");
            errln!("hint: check that the server is running, and pass its --port, --bind or --tls");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether the server is ready, and its status.
async fn fetch(url: &str) -> Result<(bool, String), String> {
    let tls = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    let connector = Connector::new().rustls_0_23(Arc::new(tls));
    let client = Client::builder().connector(connector).timeout(TIMEOUT).finish();
    // `localhost` is an allowed host whatever `--allow-host` lists.
    let request = client.get(url).insert_header(("host", "localhost"));
    let response = request.send().await.map_err(|error| error.to_string())?;
    let code = response.status();
    let body: Value = response.timeout(TIMEOUT).json().await.unwrap_or_default();
    let status = body["status"].as_str().ok_or_else(|| format!("unexpected response: {code}"))?;
    Ok((code.is_success(), status.to_owned()))
}

/// Accepts any server. Its certificate is for a public name, and the request has no credential.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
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

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        tls_provider().signature_verification_algorithms.supported_schemes()
    }
}
