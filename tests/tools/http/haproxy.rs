//! Runs HAProxy with the configuration from the manual.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use tempfile::NamedTempFile;

use crate::support::http::process::Process;
use crate::support::wait::eventually;

/// An HAProxy process. Killed on drop.
pub(crate) struct Haproxy {
    pub address: SocketAddr,
    _process: Process,
    _config: NamedTempFile,
}

impl Haproxy {
    pub(crate) fn start(upstream: SocketAddr) -> Self {
        Self::with_config(upstream, manual_config())
    }

    /// Starts a proxy that forwards update streams over HTTP/1.1, like all other requests.
    pub(crate) fn without_http2(upstream: SocketAddr) -> Self {
        Self::with_config(upstream, &manual_config().replace("use_backend", "# use_backend"))
    }

    fn with_config(upstream: SocketAddr, block: &str) -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let text = block
            .replace("127.0.0.1:3000", &upstream.to_string())
            .replace("bind :8080", &format!("bind {address}"));
        let config = NamedTempFile::new().unwrap();
        std::fs::write(&config, text).unwrap();

        // By default, HAProxy sizes its tables for the hard limit on open files.
        let mut child = Command::new("/usr/sbin/haproxy")
            .args(["-db", "-n", "100", "-f"])
            .arg(config.path())
            .spawn()
            .expect("cannot run HAProxy; install it with `.ci/run setup`");
        eventually("HAProxy accepts connections", || {
            let exit_status = child.try_wait().unwrap();
            assert!(exit_status.is_none(), "HAProxy exited during startup: {exit_status:?}");
            TcpStream::connect(address).is_ok().then_some(())
        });
        Self { address, _process: Process::from_child(child), _config: config }
    }
}

fn manual_config() -> &'static str {
    let manual = include_str!("../../../docs/operations/tls.md");
    manual.split("```haproxy\n").nth(1).unwrap().split("```").next().unwrap()
}
