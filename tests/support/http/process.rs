//! Runs the server binary as a child process.
//!
//! In [relayed mode](super::owner), a request for a server without a store starts two processes. The test
//! connects to a *relay node*, which forwards its requests to the [`Owner`] that runs the sessions.

use std::io::{BufRead, BufReader, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};
use serde_json::Value;

use crate::support::http::curl::curl;
use crate::support::http::owner::{Owner, is_relayed};
use crate::support::wait::eventually;

/// API key for reading the health statistics of a relay node that requires authentication.
pub(crate) const OPERATOR_KEY: &str = "weir_operator-of-the-front";

/// The `XDG_STATE_HOME` of a server whose test does not choose one. A node with Redis writes there.
pub(crate) const STATE_HOME: &str = env!("CARGO_TARGET_TMPDIR");

/// With port 0, the operating system chooses a free port.
const ANY_LOCAL_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A child process, usually a server. Killed on drop.
pub(crate) struct Process {
    child: Child,
    /// Listening address; `0.0.0.0:0` for a process wrapped by [`Self::from_child`].
    pub address: SocketAddr,
    /// Base URL from the startup line, including the scheme.
    pub origin: String,
    /// The node that runs the sessions, if this process is a relay node.
    owner: Option<Box<Owner>>,
}

impl Process {
    /// Starts a server on a free port, with additional `weir serve` arguments.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_at(ANY_LOCAL_PORT, arguments)
    }

    /// Starts a server on `address`, with additional `weir serve` arguments.
    pub(crate) fn start_at(address: SocketAddr, arguments: &[&str]) -> Self {
        Self::serve(weir_command(), address, arguments)
    }

    /// Starts a server that logs at trace level, and closes the read end of its stderr pipe.
    pub(crate) fn start_with_closed_stderr(arguments: &[&str]) -> Self {
        let mut command = weir_command();
        command.env("WEIR_LOG_LEVEL", "trace");
        let mut process = Self::serve(command, ANY_LOCAL_PORT, arguments);
        drop(process.stderr());
        process
    }

    /// Starts a server from a shell that first runs the commands in `prelude`.
    pub(crate) fn start_with_shell_prelude(prelude: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new("sh");
        let server = env!("CARGO_BIN_EXE_weir");
        // The shell replaces itself with the server, which is its `$0`.
        command.args(["-c", &format!("{prelude}; exec \"$0\" \"$@\""), server]);
        Self::serve(command, ANY_LOCAL_PORT, arguments)
    }

    /// Starts a server on `address`. Waits until it accepts connections, but not for its startup line.
    pub(crate) fn start_without_waiting(address: SocketAddr, arguments: &[&str]) -> Self {
        let mut command = weir_command();
        command.args(["serve", "--bind", &address.to_string()]).args(arguments);
        command.env("XDG_STATE_HOME", STATE_HOME);
        let mut process =
            Self::from_child(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        process.address = address;
        eventually("the server listens", || TcpStream::connect(address).ok());
        process
    }

    /// Wraps any other child process, so that it is killed on drop.
    pub(crate) fn from_child(child: Child) -> Self {
        Self { child, address: ([0, 0, 0, 0], 0).into(), origin: String::new(), owner: None }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the address of the node that runs the sessions, which differs in relayed mode.
    pub(crate) fn owner_address(&self) -> SocketAddr {
        self.owner.as_ref().map_or(self.address, |owner| owner.address())
    }

    /// Adds `serve` and its arguments to a `command` that runs `weir`, and starts the server. In relayed
    /// mode, it becomes a relay node unless it has a store of its own.
    fn serve(mut command: Command, address: SocketAddr, arguments: &[&str]) -> Self {
        command.args(["serve", "--bind", &address.to_string()]);

        let (store, arguments_without_store) = take_flag("--store", arguments);
        let has_store = store.is_some_and(|store| store != "none");
        if !has_store && is_relayed() {
            Self::start_relay(command, &arguments_without_store)
        } else {
            Self::spawn_and_await_listening(command.args(arguments))
        }
    }

    /// Starts an owner and a relay node. Both get `arguments`, except that only the owner gets
    /// `--record`.
    fn start_relay(mut command: Command, arguments: &[&str]) -> Self {
        let owner = Owner::start(arguments);
        let (_, relay_arguments) = take_flag("--record", arguments);
        command.args(relay_arguments);
        command.args(["--store", &owner.store_url(), "--max-sessions", "0"]);
        if arguments.contains(&"--access") {
            command.env("WEIR_KEY", OPERATOR_KEY);
        }

        let mut relay = Self::spawn_and_await_listening(&mut command);
        relay.owner = Some(Box::new(owner));
        relay
    }

    /// Asserts that a relay node has opened no sessions itself. It asks the node, so everything that
    /// may end the process calls this first.
    fn assert_relay_ran_no_session(&self) {
        if self.owner.is_some() && !std::thread::panicking() {
            let url = format!("{}/api/v1/health", self.origin);
            let health = curl(&["--insecure", "--oauth2-bearer", OPERATOR_KEY, &url]);
            let health: Value = serde_json::from_str(&health).unwrap();
            assert_eq!(health["node"]["opened_sessions_total"], 0, "{health}");
        }
    }

    /// Runs a command that starts a server, and waits until the server is listening.
    ///
    /// The server has no store unless the command chooses one, or a home for the default store. No test
    /// may write to the developer's own.
    pub(crate) fn spawn_and_await_listening(command: &mut Command) -> Self {
        let sets = |variable: &str| command.get_envs().any(|(name, _)| name == variable);
        if !sets("XDG_STATE_HOME") && !sets("HOME") {
            if !sets("WEIR_STORE") {
                command.env("WEIR_STORE", "none");
            }
            command.env("XDG_STATE_HOME", STATE_HOME);
        }

        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut startup_line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut startup_line).unwrap();

        let origin = startup_line.trim().strip_prefix("weir is listening on ");
        let origin = origin.unwrap_or_else(|| panic!("{startup_line:?}")).to_owned();
        let (_scheme, address) = origin.split_once("://").unwrap();
        let address = address.parse().unwrap();
        Self { child, address, origin, owner: None }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.assert_relay_ran_no_session();
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) {
        self.assert_relay_ran_no_session();
        self.child.kill().unwrap();
        self.wait().unwrap();
    }

    /// Waits for the process to exit, stops its owner if it has one, and checks its stderr for panics.
    pub(crate) fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait();
        self.owner = None;

        let mut stderr_text = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            let _ = stderr.read_to_string(&mut stderr_text);
        }
        // A second panic would abort the test executable.
        if !std::thread::panicking() {
            assert!(!stderr_text.contains("panicked at"), "{stderr_text}");
        }
        status
    }

    /// Takes the process's stderr pipe. Can be called only once.
    pub(crate) fn stderr(&mut self) -> BufReader<ChildStderr> {
        BufReader::new(self.child.stderr.take().expect("stderr was already taken"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A failed check must not leave the process running.
        let checked = catch_unwind(AssertUnwindSafe(|| self.assert_relay_ran_no_session()));
        let _ = self.child.kill();
        let _ = self.wait();
        checked.unwrap_or_else(|panic| resume_unwind(panic));
    }
}

fn weir_command() -> Command {
    Command::new(env!("CARGO_BIN_EXE_weir"))
}

/// Returns the value of `flag`, and the arguments without the flag and its value.
fn take_flag<'a>(flag: &str, arguments: &[&'a str]) -> (Option<&'a str>, Vec<&'a str>) {
    let Some(index) = arguments.iter().position(|argument| *argument == flag) else {
        return (None, arguments.to_vec());
    };
    let value = arguments[index + 1];
    let other_arguments = [&arguments[..index], &arguments[index + 2..]].concat();
    (Some(value), other_arguments)
}

/// Limits the size of the files that the server writes. `None` restores the hard limit.
pub(crate) fn limit_file_size(server: &Process, bytes: Option<u64>) {
    let pid = Pid::from_raw(server.id().cast_signed()).unwrap();
    let maximum = getrlimit(Resource::Fsize).maximum;
    prlimit(Some(pid), Resource::Fsize, Rlimit { current: bytes.or(maximum), maximum }).unwrap();
}

/// Measures how far the peak resident memory of a process rises.
pub(crate) struct MemoryPeak {
    pid: u32,
    start_bytes: u64,
}

impl MemoryPeak {
    pub(crate) fn start(pid: u32) -> Self {
        Self { pid, start_bytes: peak_bytes(pid) }
    }

    /// Returns the rise since the start, in bytes. The peak can also fall: Linux reports the larger
    /// of the current size and a stored peak, which it updates from approximate counters.
    pub(crate) fn growth(&self) -> u64 {
        peak_bytes(self.pid).saturating_sub(self.start_bytes)
    }
}

fn peak_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    // The line of the high-water mark has the form `VmHWM:   1234 kB`.
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    let kibibytes: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    1_024 * kibibytes
}
