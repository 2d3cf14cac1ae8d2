//! Tests that a server without authentication rejects the other accounts of its machine.
//!
//! Only root can start processes under other accounts. For any other user, these tests check only
//! that the user's own account is served.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::support::http::process::Process;
use crate::support::simulation::SimulatorPage;

const ROOT: u32 = 0;
const OWNER: u32 = 60_001;
const STRANGER: u32 = 60_002;

fn own_account() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns the status that curl gets for `url` when it runs under `account`.
fn status(account: u32, url: &str, flags: &[&str]) -> u16 {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", url]);
    let output = curl.args(flags).uid(account).current_dir("/").output().unwrap();
    String::from_utf8(output.stdout).unwrap().parse().unwrap()
}

fn serve(account: u32, flags: &[&str]) -> Process {
    // Another account may not be able to enter the folder of the executable.
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(File::open(env!("CARGO_BIN_EXE_weir")).unwrap()).uid(account).current_dir("/");
    Process::spawn_and_await_listening(command.args(["serve", "--port", "0"]).args(flags))
}

#[test]
fn server_serves_only_its_own_account_and_root() {
    let is_root = own_account() == ROOT;
    let owner = if is_root { OWNER } else { own_account() };
    let server = serve(owner, &[]);
    let port = server.address.port();
    let url = |path: &str| format!("{}{path}", server.origin);

    let ipv6_socket = format!("::[::ffff:127.0.0.1]:{port}");
    for flags in [&[][..], &["--http2-prior-knowledge"], &["--connect-to", &ipv6_socket]] {
        for path in ["/api/v1/status", "/metrics"] {
            assert_eq!(status(owner, &url(path), flags), 200, "{flags:?}");
            if is_root {
                let found = [ROOT, STRANGER].map(|account| status(account, &url(path), flags));
                assert_eq!(found, [200, 403], "{flags:?}");
            }
        }
    }

    if is_root {
        assert_eq!(status(STRANGER, &url("/mcp"), &["--json", "{}"]), 403);
        assert_eq!(["/health", "/livez"].map(|path| status(STRANGER, &url(path), &[])), [200, 200]);
    }
}

#[test]
fn store_opens_in_a_parent_that_its_account_cannot_list() {
    let owner = if own_account() == ROOT { OWNER } else { own_account() };
    // Another account may not be able to enter `TMPDIR`.
    let parent = tempfile::tempdir_in("/tmp").unwrap();
    let store = parent.path().join("store");
    fs::create_dir(&store).unwrap();
    chown(&store, Some(owner), None).unwrap();
    fs::set_permissions(&parent, Permissions::from_mode(0o311)).unwrap();

    let server = serve(owner, &["--store", store.to_str().unwrap()]);
    assert_eq!(status(owner, &format!("{}/health", server.origin), &[]), 200);
    fs::set_permissions(&parent, Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn no_auth_serves_other_accounts_and_proxies() {
    let server = serve(own_account(), &["--no-auth"]);
    let client = if own_account() == ROOT { STRANGER } else { own_account() };
    let url = format!("{}/api/v1/status", server.origin);
    assert_eq!(status(client, &url, &["--header", "x-forwarded-for: 203.0.113.9"]), 200);
}

#[test]
fn simulator_page_serves_only_its_own_account() {
    let page = SimulatorPage::start(&[]);
    let url = format!("http://{}/", page.address);
    assert_eq!(status(own_account(), &url, &[]), 200);
    if own_account() == ROOT {
        assert_eq!(status(STRANGER, &url, &[]), 403);
    }
}
