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
        let manual = include_str!("../../../docs/operations/tls.md");
        let block = manual.split("```haproxy\n").nth(1).unwrap().split("```").next().unwrap();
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
