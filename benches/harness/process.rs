//! Servers as processes of their own.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Ends with its owner.
pub struct Process {
    child: Child,
    pub address: SocketAddr,
}

impl Process {
    /// A weir on a free port.
    pub fn weir(arguments: &[&str]) -> Self {
        Self::of(
            Command::new(env!("CARGO_BIN_EXE_weir")).args(["serve", "--port", "0"]).args(arguments),
        )
    }

    /// A program whose first line ends with the address where it listens.
    pub fn of(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.as_mut().expect("it is piped"));
        output.read_line(&mut line).expect("it says where it listens");
        let address = line.trim().rsplit('/').next().and_then(|address| address.parse().ok());
        Self { child, address: address.expect("it listens") }
    }

    /// A Redis that keeps nothing on disk.
    pub fn redis() -> Self {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|free| free.local_addr());
        let address = free.expect("there is a free port");
        let mut command = Command::new("redis-server");
        command.args(["--save", "", "--bind", "127.0.0.1", "--port", &address.port().to_string()]);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("redis-server is installed");
        let output = BufReader::new(child.stdout.as_mut().expect("it is piped"));
        output.lines().map_while(Result::ok).find(|line| line.contains("Ready to accept"));
        Self { child, address }
    }

    pub fn connect(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).expect("it answers");
        socket.set_nodelay(true).expect("it is open");
        socket
    }

    /// Sends it SIGTERM.
    pub fn terminate(&self) {
        use rustix::process::{Pid, Signal, kill_process};
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("it runs");
    }

    /// The processor time of its threads.
    pub fn worked(&self) -> Duration {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let of_task = |task: std::io::Result<std::fs::DirEntry>| {
            let stat = std::fs::read_to_string(task.ok()?.path().join("schedstat")).ok()?;
            stat.split(' ').next()?.parse().ok().map(Duration::from_nanos)
        };
        tasks.expect("it runs").filter_map(of_task).sum()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends a request over a connection that stays open, and reads an answer that ends with a brace. Each of the `headers`
/// ends its own line.
pub fn ask(socket: &mut TcpStream, line: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{line} HTTP/1.1\r\nhost: 127.0.0.1\r\n{headers}content-type: application/json\r\n\
         content-length: {length}\r\n\r\n{body}"
    );
    socket.write_all(request.as_bytes()).expect("it listens");
    let (mut answer, mut some) = (vec![], [0; 4_096]);
    while !answer.trim_ascii_end().ends_with(b"}") {
        let read = socket.read(&mut some).expect("it answers");
        assert!(read > 0, "it has ended");
        answer.extend(&some[..read]);
    }
    String::from_utf8(answer).expect("it is text")
}
