//! The built server as a process of its own.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};

/// A server process; killed when the test is over.
pub struct Process {
    child: Child,
    /// None of another program's.
    pub address: SocketAddr,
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
    pub fn start_unread(arguments: &[&str]) -> Self {
        let mut process = Self::spawn("127.0.0.1:0".parse().unwrap(), arguments, Some("trace"));
        drop(process.stderr());
        process
    }

    /// One by a shell that has done this before.
    pub fn start_after(prepared: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new("sh");
        let server = env!("CARGO_BIN_EXE_weir");
        command.args(["-c", &format!("{prepared}; exec \"$0\" \"$@\""), server]);
        Self::run(command, "127.0.0.1:0".parse().unwrap(), arguments, None)
    }

    /// Another program of weir, which is to be ended as one.
    pub fn of(child: Child) -> Self {
        Self { child, address: ([0, 0, 0, 0], 0).into() }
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
        command
            .envs(log.map(|level| ("WEIR_LOG", level)))
            .args(["serve", "--bind", &address.to_string()])
            .args(arguments);
        Self::listening(&mut command)
    }

    /// Runs a command that starts a server, and waits until that listens.
    pub fn listening(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let url = line.trim().strip_prefix("weir listens on http");
        let address = url.and_then(|url| url.trim_start_matches('s').strip_prefix("://"));
        let address = address.unwrap_or_else(|| panic!("{line:?}")).parse().unwrap();
        Self { child, address }
    }

    /// Sends a signal, such as `-TERM`.
    pub fn signal(&self, name: &str) {
        let id = self.child.id().to_string();
        let status = Command::new("kill").args([name, &id]).status().unwrap();
        assert!(status.success());
    }

    /// Ends it at once, wherever it is.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.wait().unwrap();
    }

    /// Waits for its end, and checks that nothing in it has panicked.
    pub fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait();
        let mut said = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            let _ = stderr.read_to_string(&mut said);
        }
        assert!(std::thread::panicking() || !said.contains("panicked at"), "{said}");
        status
    }

    /// What it says on standard error, once.
    pub fn stderr(&mut self) -> BufReader<ChildStderr> {
        BufReader::new(self.child.stderr.take().expect("asked for once"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.wait();
    }
}
