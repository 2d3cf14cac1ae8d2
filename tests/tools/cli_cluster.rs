//! End-to-end tests of `weir cluster` and of the example commands that it prints.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use tempfile::TempDir;

use crate::http::swarm::node::reserve_port;
use crate::support::http::client::{get, post_json};
use crate::support::http::process::Process;
use crate::support::http::saved_stores::{
    assert_verifies_under_saved_list, copy_folder, saved_file, saved_formats,
};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Returns the command `weir cluster`, with its default folder in `home`.
fn command(home: &TempDir, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.args(["cluster", "--lease", "300ms"]).args(arguments);
    if !arguments.contains(&"--port") {
        command.args(["--port", "0"]);
    }
    command.env("XDG_STATE_HOME", home.path()).current_dir(home);
    command
}

/// Starts `weir cluster` in a process group of its own, as a shell does. Returns the process and its
/// output up to the point where it waits for Ctrl-C.
fn start(home: &TempDir, arguments: &[&str]) -> (Process, String) {
    let mut command = command(home, arguments);
    command.process_group(0);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut stdout = String::new();
    while !stdout.contains("Ctrl-C") {
        stdout +=
            &lines.next().expect("the cluster prints its instructions before exiting").unwrap();
        stdout.push('\n');
    }
    (Process::from_child(child), stdout)
}

#[test]
fn saved_key_directory_of_each_format_certifies_under_its_list() {
    for format in saved_formats() {
        let home = TempDir::new().unwrap();
        copy_folder(&saved_file(format, "files"), home.path());
        let (mut cluster, stdout) = start(&home, &["--validators"]);
        let url = stdout.split_whitespace().find_map(|word| word.strip_prefix("http://"));
        let node = url.unwrap().parse().unwrap();

        let system = fs::read_to_string(home.path().join("system.json")).unwrap();
        let creation = "/api/v1/sessions?session_id=later&live=true&swarm_enabled=true";
        eventually("the session opens", || {
            (post_json(node, creation, &system).status != 503).then_some(())
        });
        let request = json!({
            "session_id": "later", "certificate": true, "nonce": "later", "include_solution": true
        });
        let certificate = eventually("all four validators sign", || {
            let response = post_json(node, "/api/v1/verify", &request.to_string()).json();
            (response["signed"] == 4).then_some(response)
        });

        let path = home.path().join("later.json");
        fs::write(&path, certificate.to_string()).unwrap();
        assert_verifies_under_saved_list(format, &path, "later");
        cluster.signal(Signal::INT);
        assert_eq!(cluster.wait().unwrap().code(), Some(0));
    }
}

#[test]
fn printed_commands_read_the_session_from_every_surviving_node() {
    let home = TempDir::new().unwrap();
    let (mut cluster, stdout) = start(&home, &[]);
    assert!(stdout.contains("Started a cluster on a shared Redis store (nodes: 3):\n"), "{stdout}");
    let commands: Vec<&str> =
        stdout.lines().filter(|line| line.starts_with("  ")).skip(3).collect();
    let script = format!("set -e\n{}", commands.join("\n"));
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let responses = String::from_utf8(output.stdout).unwrap();
    assert_eq!(responses.matches("\"x\":[0.0909").count(), 2, "{stdout}\n{responses}");
    cluster.signal(Signal::INT);
    assert_eq!(cluster.wait().unwrap().code(), Some(0));
}

#[test]
fn cluster_uses_given_redis_and_reports_startup_errors() {
    let redis = Redis::start();
    let home = TempDir::new().unwrap();
    let (_cluster, printed) = start(&home, &["--nodes", "2", "--store", &redis.address()]);
    assert!(
        printed.starts_with("Started a cluster on a shared Redis store (nodes: 2):\n"),
        "{printed}"
    );
    // A `PATH` without `redis-server`.
    let directory = tempfile::tempdir().unwrap();
    symlink("/bin/sh", directory.path().join("sh")).unwrap();
    for (arguments, reason) in [
        (vec![], "apt-get install redis-server"),
        (vec!["--store", "redis://127.0.0.1:1"], "cannot open the store in Redis"),
    ] {
        let output = command(&home, &arguments).env("PATH", directory.path()).output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{printed}");
        assert!(printed.contains(reason), "{printed}");
    }
}

#[test]
fn sessions_survive_every_way_of_stopping_the_cluster() {
    let home = TempDir::new().unwrap();
    let reserved = reserve_port();
    let address = reserved.local_addr().unwrap().as_socket().unwrap();
    let port = address.port();
    let flags = ["--nodes", "1", "--port", &port.to_string()];
    let folder = home.path().join(format!("weir/cluster-{port}"));

    let signals = [Signal::INT, Signal::HUP, Signal::TERM, Signal::KILL, Signal::INT];
    for (updates, signal) in (1..).zip(signals) {
        let (mut cluster, printed) = start(&home, &flags);
        assert!(printed.contains(folder.to_str().unwrap()), "{printed}");
        if updates == 1 {
            let system = json!({ "matrix": [[1]], "vector": [0] }).to_string();
            let path = "/api/v1/sessions?session_id=meter&persistent=true";
            eventually("the session is created", || {
                (post_json(address, path, &system).status < 300).then_some(())
            });
        }

        let add_one = json!({ "source_node": "test", "sequence": updates, "delta_costs": { "indices": [0], "values": [1] } });
        eventually("the node has taken over the session", || {
            let response = post_json(address, "/api/v1/sessions/meter/costs", &add_one.to_string());
            assert_ne!(response.status, 404, "after {} updates", updates - 1);
            (response.status == 200).then_some(())
        });
        let solution = get(address, "/api/v1/sessions/meter/solution?settled=1").json();
        assert_eq!(solution["x"], json!([f64::from(updates)]));

        // A terminal sends its signals to the whole group.
        kill_process_group(Pid::from_raw(cluster.id() as i32).unwrap(), signal).unwrap();
        assert_eq!(cluster.wait().unwrap().success(), signal != Signal::KILL, "{signal:?}");
        let log = File::open(folder.join("redis.log")).unwrap();
        eventually("Redis has exited", || log.try_lock().ok());
        log.unlock().unwrap();
    }
}

#[test]
fn redis_needs_a_password_that_is_on_no_command_line() {
    let home = TempDir::new().unwrap();
    let (cluster, _) = start(&home, &["--nodes", "1"]);
    let children = ["-ww", "-o", "pid=,args=", "--ppid", &cluster.id().to_string()];
    let children = Command::new("ps").args(children).output().unwrap().stdout;
    let children = String::from_utf8(children).unwrap();
    assert_eq!(children.lines().count(), 2, "{children}");

    let node = children.lines().find(|line| line.contains(" serve ")).unwrap();
    let pid = node.split_whitespace().next().unwrap();
    let variables = fs::read_to_string(format!("/proc/{pid}/environ")).unwrap();
    let store = variables.split('\0').find_map(|entry| entry.strip_prefix("WEIR_STORE=redis://:"));
    let (password, address) = store.unwrap().split_once('@').unwrap();
    assert!(!children.contains(password), "{children}");

    let mut redis = TcpStream::connect(address).unwrap();
    redis.write_all(b"PING\r\n").unwrap();
    assert!(BufReader::new(redis).lines().next().unwrap().unwrap().starts_with("-NOAUTH"));
}

#[test]
fn two_clusters_cannot_share_a_folder() {
    let home = TempDir::new().unwrap();
    let folder = home.path().join("data");
    let flags = ["--nodes", "1", "--data-dir", folder.to_str().unwrap()];
    let _first = start(&home, &flags);

    let second = command(&home, &flags).output().unwrap();
    let printed = String::from_utf8(second.stderr).unwrap();
    assert_eq!(second.status.code(), Some(2), "{printed}");
    assert!(printed.contains("another cluster") && printed.contains("--data-dir"), "{printed}");
}
