//! The built server as a process of its own. In the second pass, one without a store is the front of an [`Owner`].

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};

use serde_json::Value;

use crate::http::curl::curl;
use crate::http::owner::{Owner, is_relayed};

/// Reads the figures of a front that wants a key.
const OPERATOR_KEY: &str = "weir_operator-of-the-front";

/// A server process; killed when the test is over.
pub struct Process {
    child: Child,
    /// None of another program's.
    pub address: SocketAddr,
    /// Where it has said that it listens, with the scheme.
    origin: String,
    owner: Option<Box<Owner>>,
}

impl Process {
    /// Starts a server on a free port, with these arguments beside.
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0".parse().unwrap(), arguments)
    }

    /// The same at an address.
    pub fn start_at(address: SocketAddr, arguments: &[&str]) -> Self {
        Self::spawn(address, arguments, None)
    }

    /// One that logs everything to a reader that has gone.
    pub fn start_with_closed_stderr(arguments: &[&str]) -> Self {
        let mut process = Self::spawn("127.0.0.1:0".parse().unwrap(), arguments, Some("trace"));
        drop(process.stderr());
        process
    }

    /// One by a shell that has done this before.
    pub fn start_with_shell_prelude(prelude: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new("sh");
        let server = env!("CARGO_BIN_EXE_weir");
        command.args(["-c", &format!("{prelude}; exec \"$0\" \"$@\""), server]);
        Self::run(command, "127.0.0.1:0".parse().unwrap(), arguments, None)
    }

    /// Another program of weir, which is to be ended as one.
    pub fn from_child(child: Child) -> Self {
        Self { child, address: ([0, 0, 0, 0], 0).into(), origin: String::new(), owner: None }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    fn spawn(address: SocketAddr, arguments: &[&str], log: Option<&str>) -> Self {
        Self::run(Command::new(env!("CARGO_BIN_EXE_weir")), address, arguments, log)
    }

    fn run(
        mut command: Command,
        address: SocketAddr,
        arguments: &[&str],
        log: Option<&str>,
    ) -> Self {
        command.envs(log.map(|level| ("WEIR_LOG", level))).args([
            "serve",
            "--bind",
            &address.to_string(),
        ]);
        let (store, other_args) = take_flag("--store", arguments);
        match store {
            None | Some("none") if is_relayed() => Self::start_relay(command, &other_args),
            _ => Self::spawn_and_await_listening(command.args(arguments)),
        }
    }

    /// Both nodes get the arguments, but only the owner records.
    fn start_relay(mut command: Command, arguments: &[&str]) -> Self {
        let owner = Owner::start(arguments);
        command.args(take_flag("--record", arguments).1);
        command.args(["--store", &owner.store_url(), "--max-sessions", "0"]);
        command.envs(arguments.contains(&"--access").then_some(("WEIR_KEY", OPERATOR_KEY)));
        let mut relay = Self::spawn_and_await_listening(&mut command);
        relay.owner = Some(Box::new(owner));
        relay
    }

    /// Checks that a front has opened no session. It has to be asked before it ends.
    fn check_relay(&self) {
        if self.owner.is_some() && !std::thread::panicking() {
            let url = format!("{}/api/v1/health", self.origin);
            let health = curl(&["--insecure", "--oauth2-bearer", OPERATOR_KEY, &url]);
            let health: Value = serde_json::from_str(&health).unwrap();
            assert_eq!(health["node"]["opened_sessions_total"], 0, "{health}");
        }
    }

    /// Runs a command that starts a server, and waits until that listens.
    pub fn spawn_and_await_listening(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let origin = line.trim().strip_prefix("weir listens on ");
        let origin = origin.unwrap_or_else(|| panic!("{line:?}")).to_owned();
        let address = origin.split_once("://").unwrap().1.parse().unwrap();
        Self { child, address, origin, owner: None }
    }

    /// Sends a signal, such as `-TERM`.
    pub fn signal(&self, name: &str) {
        self.check_relay();
        let id = self.child.id().to_string();
        let status = Command::new("kill").args([name, &id]).status().unwrap();
        assert!(status.success());
    }

    /// Ends it at once, wherever it is.
    pub fn kill(&mut self) {
        self.check_relay();
        self.child.kill().unwrap();
        self.wait().unwrap();
    }

    /// Waits for its end, and checks that nothing in it has panicked.
    pub fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait();
        self.owner = None;
        let mut stderr_text = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            let _ = stderr.read_to_string(&mut stderr_text);
        }
        assert!(std::thread::panicking() || !stderr_text.contains("panicked at"), "{stderr_text}");
        status
    }

    /// What it says on standard error, once.
    pub fn stderr(&mut self) -> BufReader<ChildStderr> {
        BufReader::new(self.child.stderr.take().expect("asked for once"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A failed check must not leave the process running.
        let checked = catch_unwind(AssertUnwindSafe(|| self.check_relay()));
        let _ = self.child.kill();
        let _ = self.wait();
        checked.unwrap_or_else(|panic| resume_unwind(panic));
    }
}

/// The value of a flag, and the arguments without the two.
fn take_flag<'a>(flag: &str, arguments: &[&'a str]) -> (Option<&'a str>, Vec<&'a str>) {
    match arguments.iter().position(|argument| *argument == flag) {
        Some(index) => {
            (Some(arguments[index + 1]), [&arguments[..index], &arguments[index + 2..]].concat())
        }
        None => (None, arguments.to_vec()),
    }
}

/// The most memory that a process has held. Each test is a process of its own.
pub fn peak_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    1_024 * line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
}
