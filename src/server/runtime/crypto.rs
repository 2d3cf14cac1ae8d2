//! The cryptography of all TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the algorithms of the crate `ring`.
#[expect(
    deprecated,
    reason = "rustls prefers AWS-LC for its post-quantum key exchange, but weir also uses `ring` for \
              tokens and backups, so every build would compile both"
)]
pub fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
