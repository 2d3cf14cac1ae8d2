//! Tests of a real server with a folder store, whose system calls strace delays or makes fatal, and
//! whose disk fills up.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::http::client::{get, post_json, request, try_post_json};
use crate::support::http::process::Process;
use crate::support::wait::eventually;

const COSTS: &str = "/api/v1/swarm/costs";

fn store_flags(store: &Path) -> [&str; 4] {
    ["--store", store.to_str().unwrap(), "--durability", "sync"]
}

/// Returns a command that runs `wrapper`, with the server's command line as further arguments.
fn server_command(wrapper: &[&str], store: &Path) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(env!("CARGO_BIN_EXE_weir"));
    command.args(["serve", "--port", "0"]).args(store_flags(store));
    command
}

/// Returns a command whose process is the server, with `fault` injected into its calls of `syscall`.
fn traced_server(syscall: &str, fault: &str, log: &Path, store: &Path) -> Command {
    let trace = format!("--trace={syscall}");
    let inject = format!("--inject={syscall}:{fault}");
    let log = log.to_str().unwrap();
    server_command(&["strace", "--daemonize", "-f", "-o", log, &trace, &inject], store)
}

/// Opens a session whose only unknown counts its updates.
fn open_counter(address: SocketAddr, name: &str) {
    let options = json!({"live": true});
    let system = json!({"session_id": name, "matrix": [[1]], "vector": [0], "options": options});
    assert_eq!(post_json(address, "/api/v1/sessions", &system.to_string()).status, 201);
}

fn increment(name: &str) -> Value {
    json!({"session_id": name, "delta_costs": {"indices": [0], "values": [1]}})
}

fn read_counter(address: SocketAddr, name: &str) -> usize {
    let solution = get(address, &format!("/api/v1/sessions/{name}/solution?settled=1")).json();
    solution["x"][0].as_f64().unwrap_or_else(|| panic!("{solution}")).round() as usize
}

#[test]
fn slow_disk_syncs_the_updates_of_many_sessions_together() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let log = folder.path().join("syncs");
    let mut command = traced_server("fdatasync", "delay_exit=50ms", &log, &store);
    let server = Process::spawn_and_await_listening(&mut command);

    let names = Vec::from_iter((0..100).map(|number| format!("counter-{number}")));
    for name in &names {
        open_counter(server.address, name);
    }
    let count_syncs = || fs::read_to_string(&log).unwrap().matches("fdatasync(").count();
    let before = count_syncs();

    let batch = Value::from_iter(names.iter().map(|name| increment(name)));
    let outcomes = post_json(server.address, COSTS, &batch.to_string()).text();

    assert_eq!(outcomes.matches(r#""durability":"durable""#).count(), names.len(), "{outcomes}");
    let syncs = count_syncs() - before;
    assert!((1..names.len() / 2).contains(&syncs), "{syncs} syncs");
}

/// Starts the server of `command`, and sends it up to `count` updates for the session `name`. Returns
/// how many it has acknowledged before it was killed.
fn update_until_killed(mut command: Command, name: &str, count: usize) -> usize {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut banner = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut banner).unwrap();
    let _server = Process::from_child(child);

    let Some((_, address)) = banner.trim().split_once("://") else { return 0 };
    let address = address.parse().unwrap();
    let update = increment(name).to_string();
    for acknowledged in 0..count {
        let Some(outcome) = try_post_json(address, COSTS, &update) else { return acknowledged };
        assert_eq!(outcome["durability"], "durable", "{outcome}");
    }
    count
}

/// A server compacts the journal when it starts, and commits meanwhile. strace counts the calls of each
/// thread, and the first to reach the number is killed. The unit tests of the store cover every order.
#[test]
fn kill_at_any_system_call_of_a_commit_or_compaction_loses_no_acknowledged_update() {
    const UPDATES: usize = 2;
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let log = folder.path().join("calls");

    let mut server = Process::start(&store_flags(&store));
    open_counter(server.address, "busy");
    open_counter(server.address, "idle");
    post_json(server.address, COSTS, &increment("idle").to_string());

    let mut count = 0;
    for syscall in ["pwrite64", "ftruncate", "fdatasync", "fsync", "/^rename", "/^unlink"] {
        for call in 1.. {
            server.kill();
            let command = traced_server(syscall, &format!("signal=KILL:when={call}"), &log, &store);
            let acknowledged = update_until_killed(command, "busy", UPDATES);

            server = Process::start(&store_flags(&store));
            let applied = read_counter(server.address, "busy") - count;
            assert!((acknowledged..=acknowledged + 1).contains(&applied), "{syscall} {call}");
            assert_eq!(read_counter(server.address, "idle"), 1, "{syscall} {call}");
            count += applied;

            if acknowledged == UPDATES {
                assert!(call > 1 || syscall != "fdatasync", "strace has killed no server");
                break;
            }
        }
    }
}

/// These need unprivileged mount namespaces.
mod heavy {
    use super::*;

    #[test]
    fn full_disk_takes_deletions_and_recovers_when_space_is_freed() {
        let folder = tempfile::tempdir().unwrap();
        let disk = folder.path().to_str().unwrap();
        let mount = format!("mount -t tmpfs -o size=1m none {disk}; exec \"$0\" \"$@\"");
        let store = folder.path().join("store");
        let mut command = server_command(&["unshare", "-rm", "sh", "-ec", &mount], &store);
        let server = Process::spawn_and_await_listening(&mut command);
        let mounted = Path::new(&format!("/proc/{}/root{disk}", server.id())).to_owned();

        let add = || post_json(server.address, COSTS, &increment("kept").to_string()).status;
        open_counter(server.address, "kept");
        open_counter(server.address, "deleted");

        let filler = mounted.join("filler");
        fs::write(&filler, vec![1; 1 << 20]).unwrap_err();
        // The first update is in doubt, and is persisted with the recovery.
        assert_eq!([add(), add()], [503, 507]);
        let deletion = request(server.address, "DELETE /api/v1/sessions/deleted", &[], b"");
        assert_eq!(deletion.status, 204);

        fs::remove_file(filler).unwrap();
        eventually("updates are durable again", || (add() == 200).then_some(()));

        // The server must not compact while its files are copied.
        server.signal(rustix::process::Signal::STOP);
        let copy = Command::new("cp").arg("-r").arg(mounted.join("store")).arg(&store).status();
        assert!(copy.unwrap().success());
        let restarted = Process::start(&store_flags(&store));
        assert_eq!(read_counter(restarted.address, "kept"), 2);
        assert_eq!(get(restarted.address, "/api/v1/sessions/deleted").status, 404);
    }
}
