//! Runs weir and Redis servers as child processes. Requires Linux, for `/proc`.
#![allow(dead_code, reason = "each benchmark target uses only some of these items")]

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::harness::{percentiles, wall_time};

/// A server process that is killed on drop.
pub(crate) struct Process {
    child: Child,
    pub address: SocketAddr,
    /// The files of Redis, which are removed after it has been killed.
    data: Option<TempDir>,
}

impl Process {
    /// Starts `weir serve` on a free port.
    pub(crate) fn weir(arguments: &[&str]) -> Self {
        let mut command = weir();
        command.args(["serve", "--port", "0"]).args(arguments);
        command.env("XDG_STATE_HOME", env!("CARGO_TARGET_TMPDIR"));
        Self::start(command)
    }

    /// Starts a server that prints its URL when it is ready.
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the server is installed");
        let line = first_line_with(&mut child, "://");
        let address = line.rsplit('/').next().and_then(|address| address.parse().ok());
        let address = address.expect("the startup line ends with the address");
        Self { child, address, data: None }
    }

    /// Starts a cluster of `count` validators, with their keys and ledgers in the current directory.
    /// `extra` returns further arguments for node 1, 2 and so on, separated by spaces.
    pub(crate) fn validators(count: u32, redis: &Self, extra: impl Fn(u32) -> String) -> Vec<Self> {
        for node in 1..=count {
            let output = weir().args(["keygen", &format!("{node}.key"), "--add", "list"]).output();
            assert!(output.is_ok_and(|output| output.status.success()));
        }
        let store = redis.redis_url();
        let start = |node| {
            let line =
                format!("--store {store} --validators list --key {node}.key {}", extra(node));
            Self::weir(&Vec::from_iter(line.split_whitespace()))
        };
        (1..=count).map(start).collect()
    }

    /// Starts Redis on a free port, with the settings that a node requires.
    pub(crate) fn redis() -> Self {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|free| free.local_addr());
        let address = free.expect("a port is free");
        let mut command = Command::new("redis-server");
        command.args(["--save", "", "--bind", "127.0.0.1", "--port", &address.port().to_string()]);
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        // A temporary directory in memory would make syncing free.
        let data =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        command.current_dir(&data);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("redis-server is installed");
        first_line_with(&mut child, "Ready to accept");
        Self { child, address, data: Some(data) }
    }

    /// Returns the value of `--store` for this Redis.
    pub(crate) fn redis_url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("the process is running");
    }

    /// Waits for the process to exit, and kills it if it still runs at `deadline`.
    pub(crate) fn wait_until(mut self, deadline: Instant) {
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the total CPU time of the server, in steps of 10 ms.
    pub(crate) fn cpu_time(&self) -> Duration {
        // Unlike a sum over the threads, this includes those that have exited.
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id()));
        let stat = stat.expect("the process is running");
        let (_, fields) = stat.rsplit_once(") ").expect("the command is in parentheses");
        let ticks =
            fields.split(' ').skip(11).take(2).map(|field| field.parse::<u32>().expect("ticks"));
        Duration::from_millis(10) * ticks.sum()
    }

    /// Returns the CPU time that this server uses during `work`, and the result of `work`.
    pub(crate) fn cpu_time_during<T>(&self, work: impl FnOnce() -> T) -> (Duration, T) {
        let before = self.cpu_time();
        let result = work();
        (self.cpu_time() - before, result)
    }

    pub(crate) fn resident_megabytes(&self) -> f64 {
        self.megabytes("VmRSS:")
    }

    /// Returns the most memory that has been resident so far.
    pub(crate) fn peak_megabytes(&self) -> f64 {
        self.megabytes("VmHWM:")
    }

    fn megabytes(&self, field: &str) -> f64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("the process is running");
        let value = status.split(field).nth(1).and_then(|rest| rest.split_whitespace().next());
        1.024e-3 * value.and_then(|kib| kib.parse::<f64>().ok()).expect("Linux reports the field")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the command `weir`. `WEIR_BIN` selects another build, for a comparison.
pub(crate) fn weir() -> Command {
    Command::new(std::env::var_os("WEIR_BIN").unwrap_or(env!("CARGO_BIN_EXE_weir").into()))
}

/// Prints how long the disk of the stores takes to append and sync a small record.
pub(crate) fn print_sync_time() {
    const SYNCS: usize = 200;
    let mut file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary file");
    let mut append = || file.write_all(&[1; 256]).and_then(|()| file.sync_data());
    let time = |_| wall_time(|| append().expect("the disk has room")).0;
    println!("sync of the disk: {}", percentiles(&Vec::from_iter((0..SYNCS).map(time))));
}

fn first_line_with(child: &mut Child, text: &str) -> String {
    let lines = BufReader::new(child.stdout.as_mut().expect("the output is piped")).lines();
    lines.map_while(Result::ok).find(|line| line.contains(text)).expect("the server starts")
}
