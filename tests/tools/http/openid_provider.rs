//! Controls a local, certified OpenID Connect provider, which runs as `tests/oidc_provider.mjs`.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::http::process::Process;

/// A running OpenID provider, killed on drop. It accepts any client ID with the secret `secret`.
pub(crate) struct OpenIdProvider {
    /// Issuer URL, which includes a path.
    pub issuer: String,
    commands: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
    _process: Process,
}

/// Signature algorithm of a JWT.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) enum Algorithm {
    #[serde(rename = "RS256")]
    Rs256,
    #[serde(rename = "PS256")]
    Ps256,
    #[serde(rename = "ES256")]
    Es256,
    #[serde(rename = "ES384")]
    Es384,
    #[serde(rename = "EdDSA")]
    EdDsa,
}

/// Parameters of an access token request.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct TokenRequest<'a> {
    /// Client ID. It becomes `sub` and `client_id` in a JWT, and `client_id` in an opaque token.
    pub client: &'a str,
    /// Signature algorithm, or `None` for an opaque token.
    pub algorithm: Option<Algorithm>,
    pub audience: &'a str,
    /// Space-separated scopes.
    pub scope: Option<&'a str>,
    pub tenant: Option<&'a str>,
    pub lifetime_s: u32,
}

/// The way in which a forged token is signed. Its header always names a published key.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Signature {
    /// No signature: `alg` is `none`.
    Unsigned,
    /// Signed with a key that the provider has not published.
    UnpublishedKey,
    /// HMAC with the public RSA key as the secret (algorithm confusion). This variant and the next
    /// two cover the encodings in which a verifier may store that key.
    PublicPemAsSecret,
    PublicDerAsSecret,
    ModulusAsSecret,
    /// Correctly signed with the provider's key, so that only the header or the claims can be
    /// invalid.
    #[serde(untagged)]
    Valid(Algorithm),
}

/// Options for rotating the provider's signing keys.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct KeyRotation {
    /// Whether the previous keys remain published.
    pub retain_old_keys: bool,
    /// Whether published keys have an `alg` field. Before the first rotation, they do.
    pub include_alg: bool,
}

/// Number of requests that each of the provider's endpoints has received.
#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct RequestCounts {
    pub discovery: u32,
    /// Requests for the JSON Web Key Set.
    pub jwks: u32,
    pub introspection: u32,
}

impl Algorithm {
    pub(crate) const ALL: [Self; 5] =
        [Self::Rs256, Self::Ps256, Self::Es256, Self::Es384, Self::EdDsa];
}

impl Default for TokenRequest<'_> {
    fn default() -> Self {
        Self {
            client: "client",
            algorithm: None,
            audience: "weir",
            scope: None,
            tenant: None,
            lifetime_s: 600,
        }
    }
}

impl OpenIdProvider {
    pub(crate) fn start() -> Self {
        let mut child = Command::new("node")
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .arg("tests/oidc_provider.mjs")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run node; install it with `.ci/run setup`");
        let stdin = child.stdin.take().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let process = Process::from_child(child);
        let issuer = read_reply(&mut stdout);
        Self { issuer, commands: Mutex::new((stdin, stdout)), _process: process }
    }

    /// Returns the URL of the token introspection endpoint.
    pub(crate) fn introspection_url(&self) -> String {
        format!("{}/token/introspection", self.issuer)
    }

    /// Obtains an access token from the token endpoint.
    pub(crate) fn token(&self, request: &TokenRequest<'_>) -> String {
        self.call("token", request)
    }

    /// Forges a JWT that the provider did not issue.
    ///
    /// By default the token has the audience `weir`, is issued now and expires in ten minutes.
    /// `header` and `claims` add or override fields, and null removes one. `iat`, `nbf` and `exp`
    /// are given in seconds from now.
    pub(crate) fn forge(&self, signature: Signature, header: &Value, claims: &Value) -> String {
        self.call("forge", json!({ "signature": signature, "header": header, "claims": claims }))
    }

    /// Creates an opaque token of the provider's class `kind`, such as `RefreshToken`.
    pub(crate) fn store_token(&self, kind: &str, fields: &Value) -> String {
        self.call("store_token", json!({ "kind": kind, "fields": fields }))
    }

    /// Revokes an opaque token. JWTs cannot be revoked.
    pub(crate) fn revoke(&self, token: &str) {
        self.call("revoke", token)
    }

    /// Generates new signing keys, which sign all subsequent tokens.
    pub(crate) fn rotate_keys(&self, rotation: KeyRotation) {
        self.call("rotate_keys", rotation)
    }

    pub(crate) fn request_counts(&self) -> RequestCounts {
        self.call("counts", ())
    }

    /// Delays responses from the endpoints in [`RequestCounts`] until [`Self::release_responses`]
    /// is called.
    pub(crate) fn hold_responses(&self) {
        self.call("hold", ())
    }

    pub(crate) fn release_responses(&self) {
        self.call("release", ())
    }

    /// Closes the connection of the next request to each endpoint, without a response.
    pub(crate) fn drop_next_requests(&self) {
        self.call("drop_next_requests", ())
    }

    fn call<Reply: DeserializeOwned>(&self, command: &str, argument: impl Serialize) -> Reply {
        let (stdin, stdout) = &mut *self.commands.lock().unwrap();
        writeln!(stdin, "{}", json!([command, argument])).unwrap();
        read_reply(stdout)
    }
}

fn read_reply<Reply: DeserializeOwned>(stdout: &mut impl BufRead) -> Reply {
    let mut line = String::new();
    stdout.read_line(&mut line).unwrap();
    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"))
}
