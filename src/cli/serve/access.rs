//! The authentication flags of `weir serve`.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgAction, Args};
use rand::RngExt;
use weir_http::access::{AnonymousClients, Authenticator, KeySource, KeySourceError, TrustedProxy};
use weir_policy::ids::NodeId;
use weir_policy::quota::{Limit, Quota};
use weir_protocol::access_file::{AccessDefaults, parse_request_limit, parse_stream_limit};
use weir_runtime::clock::Clock;
use weir_runtime::entropy::Entropy;
use weir_store::{SessionLog, SharedSecret};

use crate::cli::key_variable;

#[derive(Debug, Args)]
#[command(next_help_heading = "Authentication")]
pub(crate) struct AccessArguments {
    /// Access file with the accepted API keys and tokens
    ///
    /// It is reloaded when it changes. `weir key` adds keys to it. A key in the environment
    /// variable WEIR_KEY has all permissions
    #[arg(long, value_name = "FILE.yaml", env = "WEIR_ACCESS")]
    pub access: Option<PathBuf>,
    /// Give every client all permissions: other accounts, the clients of a proxy and, on a
    /// non-loopback address, other machines. It cannot be used with --access or WEIR_KEY
    #[arg(long, env = "WEIR_NO_AUTH", conflicts_with = "access")]
    pub no_auth: bool,
    /// Accept keys and tokens without TLS on a non-loopback address, because a proxy that
    /// terminates TLS or a private network protects the traffic
    #[arg(long, env = "WEIR_ALLOW_PLAIN_HTTP")]
    allow_plain_http: bool,
    /// Proxy address or network whose X-Forwarded-For header is trusted, and whose connections are
    /// not limited per address. Repeat the flag or separate values with commas
    #[arg(long, value_name = "ADDRESS[/BITS]", env = "WEIR_TRUSTED_PROXY", value_delimiter = ',')]
    pub trusted_proxy: Vec<TrustedProxy>,
    /// Whether the tokens of the access file's identity providers are accepted, besides API keys
    #[arg(long, value_name = "BOOL", default_value_t = true, env = "WEIR_ACCEPT_TOKENS", action = ArgAction::Set)]
    pub accept_tokens: bool,
    /// Request rate limit per user, or `off`, unless the access file sets one
    #[arg(long, value_name = "COUNT/WINDOW", default_value = "6000/1m", env = "WEIR_USER_REQUESTS", value_parser = expecting(parse_request_limit))]
    user_requests: Limited<Quota>,
    /// Maximum number of concurrent streams per user, or `off`, unless the access file sets one
    #[arg(long, value_name = "COUNT", default_value = "100", env = "WEIR_USER_STREAMS", value_parser = expecting(parse_stream_limit))]
    user_streams: Limited<u32>,
    /// Maximum number of running sessions per tenant, or `off`, unless the access file sets one
    #[arg(long, value_name = "COUNT", default_value = "off", env = "WEIR_TENANT_SESSIONS", value_parser = expecting(parse_stream_limit))]
    tenant_sessions: Limited<u32>,
}

/// A limit, or `None` for `off`. Under this name, clap does not take it for an optional flag.
type Limited<T> = Option<T>;

fn expecting<T>(
    parse: fn(&str) -> Result<T, &'static str>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| parse(text).map_err(|expected| format!("expected {expected}"))
}

/// Minimum length of `WEIR_KEY`. A shorter key could be guessed.
const MIN_KEY_BYTES: usize = 20;

impl AccessArguments {
    /// Returns whether neither a flag nor a variable turns authentication on or off.
    pub(crate) fn is_undecided(&self) -> bool {
        self.access.is_none() && matches!(key_variable::read(), Ok(None)) && !self.no_auth
    }

    pub(crate) fn anonymous_clients(&self) -> AnonymousClients {
        if self.no_auth { AnonymousClients::All } else { AnonymousClients::LocalUser }
    }

    /// Checks that a server without TLS may listen on `address`.
    ///
    /// # Errors
    /// Prints the error and returns exit code 2 if credentials could cross a network unencrypted.
    pub(crate) fn check_plain_http(&self, address: SocketAddr) -> Result<(), ExitCode> {
        let has_credentials = !self.no_auth && !self.is_undecided();
        if !has_credentials || address.ip().is_loopback() || self.allow_plain_http {
            return Ok(());
        }
        errln!(
            "weir: TLS is required, because {address} is reachable from other machines, and keys \
             and data would be sent unencrypted"
        );
        errln!("hint: pass --tls-cert and --tls-key (WEIR_TLS_CERT and WEIR_TLS_KEY),");
        errln!("      or, if a proxy or a private network protects the traffic,");
        errln!("      pass --allow-plain-http (WEIR_ALLOW_PLAIN_HTTP=true)");
        Err(ExitCode::from(2))
    }

    /// Builds the authenticator for a server that listens on `bound`, or returns `None` if
    /// authentication is off.
    ///
    /// The secret that signs session URLs is read from `storage`, or created there, so that nodes
    /// that share a store accept each other's URLs.
    ///
    /// # Errors
    /// Prints the error and returns exit code 2 if `WEIR_KEY` is unusable, the access file or the
    /// secret cannot be loaded, or a non-loopback address has neither keys nor `--no-auth`.
    pub(crate) fn authenticator(
        &self,
        bound: SocketAddr,
        storage: Option<&mut (dyn SessionLog + 'static)>,
    ) -> Result<Option<Arc<Authenticator>>, ExitCode> {
        let key = self.operator_key().map_err(|message| {
            errln!("weir: {message}");
            ExitCode::from(2)
        })?;
        if self.no_auth {
            return Ok(None);
        }

        let defaults = AccessDefaults {
            user: Limit { requests: self.user_requests, streams: self.user_streams },
            sessions: self.tenant_sessions.map(u64::from),
            accepts_tokens: self.accept_tokens,
        };
        let source = KeySource { file: self.access.clone(), key, defaults };
        if source.file.is_none() && source.key.is_none() {
            if bound.ip().is_loopback() {
                return Ok(None);
            }
            report_missing_authentication(bound);
            return Err(ExitCode::from(2));
        }

        let secret = link_secret(storage)?;
        let authenticator = Authenticator::new(source, secret, Clock::system());
        let authenticator = authenticator.map_err(|error| {
            let file = self.access.as_deref().unwrap_or(Path::new("WEIR_KEY")).display();
            errln!("weir: cannot load the access settings from {file}: {error}");
            if matches!(error, KeySourceError::Unreadable(cause) if cause.kind() == ErrorKind::NotFound) {
                errln!(
                    "hint: if you have no API key yet, create one with `weir key --name operator \
                     --permissions admin --add {file}`"
                );
            }
            ExitCode::from(2)
        })?;
        Ok(Some(Arc::new(authenticator)))
    }

    /// Returns the key in `WEIR_KEY`. An operator who sets the variable expects authentication, so
    /// a value that would not turn it on is an error.
    fn operator_key(&self) -> Result<Option<String>, String> {
        let too_short = |problem: &str| {
            format!(
                "WEIR_KEY is {problem}: expected at least {MIN_KEY_BYTES} characters\n\
                 hint: set WEIR_KEY to the output of `openssl rand -hex 24`, or unset it"
            )
        };
        match key_variable::read().map_err(|error| error.to_string())? {
            // A script gives an empty value if it cannot read its secret.
            None if key_variable::is_set() => Err(too_short("empty")),
            Some(_) if self.no_auth => {
                Err("--no-auth (WEIR_NO_AUTH) cannot be used with WEIR_KEY\n\
                 hint: remove --no-auth to require the key, or unset WEIR_KEY"
                    .to_owned())
            }
            Some(key) if key.len() < MIN_KEY_BYTES => Err(too_short("too short")),
            key => Ok(key),
        }
    }
}

fn report_missing_authentication(bound: SocketAddr) {
    errln!("weir: authentication is required, because {bound} is reachable from other machines");
    errln!(
        "hint: set WEIR_KEY to a random key of at least {MIN_KEY_BYTES} characters, such as \
         the output of `openssl rand -hex 24`,"
    );
    errln!("      or generate an API key, and start the server with its access file:");
    errln!("        weir key --name operator --permissions admin --add access.yaml");
    errln!(
        "        weir serve --bind {bound} --access access.yaml --tls-cert cert.pem --tls-key key.pem"
    );
    errln!("      or disable authentication with --no-auth");
}

/// Returns the secret that signs session URLs: that of `storage`, or else a new one.
fn link_secret(storage: Option<&mut (dyn SessionLog + 'static)>) -> Result<SharedSecret, ExitCode> {
    let candidate: [u8; 32] = Entropy::system(NodeId::default()).stream("links").random();
    let Some(storage) = storage else { return Ok(candidate.into()) };

    storage.get_or_init_secret(candidate).map_err(|error| {
        errln!(
            "weir: cannot read or write the link-signing secret in the store: {error}; check \
             that the store is reachable and writable"
        );
        ExitCode::from(2)
    })
}
