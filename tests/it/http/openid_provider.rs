//! A certified OpenID provider of the test's own: `tests/oidc_provider.mjs`.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::http::process::Process;

/// A running provider; ends with the test. Clients of any name exist, with the secret `secret`.
pub struct OpenIdProvider {
    /// Its address, which has a path.
    pub issuer: String,
    commands: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
    _process: Process,
}

/// By what a token is signed.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Algorithm {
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

/// What a client asks a token for.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TokenRequest<'a> {
    /// The user that the token is for: `sub` and `client_id` of a signed one, `client_id` of an opaque one.
    pub client: &'a str,
    /// None for an opaque token.
    pub algorithm: Option<Algorithm>,
    pub audience: &'a str,
    /// Names with spaces between them.
    pub scope: Option<&'a str>,
    pub tenant: Option<&'a str>,
    pub lifetime_s: u32,
}

/// How a forged token is signed. Its header names a published key all the same.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Signature {
    /// Not at all: `alg` is `none`.
    Unsigned,
    /// By a key that nobody has published.
    Stranger,
    /// By HMAC, with the public RSA key as the secret, in each of the forms that a verifier may hold it in.
    PublicPemAsSecret,
    PublicDerAsSecret,
    ModulusAsSecret,
    /// As the provider does it. Then only what the token says is wrong.
    #[serde(untagged)]
    Valid(Algorithm),
}

/// How the provider changes its keys.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct KeyRotation {
    /// Whether the old ones stay published.
    pub keeps_old: bool,
    /// Whether published keys have an `alg`. They have one until the first change.
    pub names_algorithms: bool,
}

/// How often the provider was asked.
#[derive(Debug, PartialEq, Deserialize)]
pub struct RequestCounts {
    pub discovery: u32,
    /// For its key set.
    pub jwks: u32,
    pub introspection: u32,
}

impl Algorithm {
    pub const ALL: [Self; 5] = [Self::Rs256, Self::Ps256, Self::Es256, Self::Es384, Self::EdDsa];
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
    pub fn start() -> Self {
        let mut child = Command::new("node")
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .arg("tests/oidc_provider.mjs")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("node is installed: `.ci/run setup` sees to it");
        let stdin = child.stdin.take().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let process = Process::from_child(child);
        let issuer = read_reply(&mut stdout);
        Self { issuer, commands: Mutex::new((stdin, stdout)), _process: process }
    }

    /// The address for introspection.
    pub fn introspection_url(&self) -> String {
        format!("{}/token/introspection", self.issuer)
    }

    /// A token from the token endpoint.
    pub fn token(&self, request: &TokenRequest<'_>) -> String {
        self.call("token", request)
    }

    /// A token that the provider has not given out. Without more it is for `weir`, begins now and lasts ten minutes.
    /// `header` and `claims` add to that; null takes something out. `iat`, `nbf` and `exp` are seconds from now.
    pub fn forge(&self, signature: Signature, header: &Value, claims: &Value) -> String {
        self.call("forge", json!({ "signature": signature, "header": header, "claims": claims }))
    }

    /// Revokes an opaque token. Signed ones cannot be revoked.
    pub fn revoke(&self, token: &str) {
        self.call("revoke", token)
    }

    /// New tokens are signed by new keys from now on.
    pub fn rotate_keys(&self, rotation: KeyRotation) {
        self.call("change_keys", rotation)
    }

    pub fn request_counts(&self) -> RequestCounts {
        self.call("counts", ())
    }

    /// From now on requests that are counted get no answer until [`Self::release_responses`].
    pub fn hold_responses(&self) {
        self.call("hold", ())
    }

    pub fn release_responses(&self) {
        self.call("release", ())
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
