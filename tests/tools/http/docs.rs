//! Runs the commands in the README and the manual in order.
//!
//! Code blocks marked `sh` or `python` are executed; blocks marked `shell` are not. A `text` block
//! lists the expected output of the block before it: its lines must appear in order, possibly among
//! others, and `…` matches any text. A `python` block that does not start with `import` continues
//! in the interpreter of the one before it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use crate::http::browser::run_script;
use crate::support::http::docs::{MANUAL_DIR, ROOT, pages};
use crate::support::http::process::Process;

/// Pages that need pandapower, scikit-fem, JAX or Matplotlib, which only `.ci/run heavy` installs.
const HEAVY_PAGES: [&str; 8] = [
    "docs/solver/gradients.md",
    "docs/networks/pandapower.md",
    "docs/networks/power-grids.md",
    "docs/solver/gaussian-field.md",
    "docs/solver/heat-equation.md",
    "docs/solver/inverse-problem.md",
    "docs/networks/pagerank.md",
    "docs/networks/power-grid.md",
];

/// These chapters take long, so they have tests of their own.
const SIMULATOR: &str = "docs/simulator/";
const OPERATIONS: &str = "docs/operations/";

/// Start of every script: stops at the first failing command, and replaces `cargo run --` with the
/// binary under test.
const SHELL_PRELUDE: &str = "set -e\n\
    cargo() { [ \"$1 $2\" = 'run --' ] && shift 2 && weir \"$@\"; }\n";

/// The Python in which `.ci/run` installs SciPy and the `weir` package from this repository.
const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/.tools/python/bin/python");

const CLUSTER: &str = "weir cluster --nodes 4 --validators --port 3100 &";
/// Replacement for [`CLUSTER`] that uses free ports. `timeout` stops the cluster if a later command
/// fails.
const CLUSTER_ON_FREE_PORTS: &str = ": > cluster; timeout 60 weir cluster --nodes 4 --validators --port 0 > cluster &\n\
    until grep -q Ctrl-C cluster; do kill -0 $!; done\n\
    CLUSTER=$(grep -m1 -o '127.0.0.1:[0-9]*' cluster)";

/// Marks a block whose stream stays open. Readers run the next block, an update, in another terminal.
const LIVE_STREAM: &str = "solve-stream?live=true&session_id=";
/// Follows that block: runs its command in the background, and waits for the first solution.
const IN_BACKGROUND: &str = " > stream & STREAM=$!\n\
    until grep -qs convergence_signal stream; do kill -0 $STREAM; done";
/// Follows the update: waits until the stream has reported it, and prints the stream.
const SHOW_STREAM: &str = "\nuntil grep -q 'convergence_signal.*settled_version.:1' stream; do kill -0 $STREAM; done\n\
    kill $STREAM; cat stream";

/// Follows a `weir serve` with flags, which readers run in a second terminal. Runs it in the
/// background until the shell exits, and sets `PORT` to the port on which it listens.
const SERVE_IN_BACKGROUND: &str = " > served & trap \"kill $!\" EXIT\n\
    until grep -q listening served; do :; done\n\
    PORT=$(head -1 served | grep -o '[0-9]*$')";

/// Separator printed after the output of each block.
const END_OF_BLOCK: char = '\u{1e}';

#[derive(Debug)]
struct Block {
    language: String,
    text: String,
}

impl Block {
    fn continues_python(&self) -> bool {
        self.language == "python" && !self.text.starts_with("import ")
    }
}

fn blocks(document: &str) -> Vec<Block> {
    let mut blocks = vec![];
    let mut lines = document.lines();
    while let Some(line) = lines.next() {
        let Some(language) = line.strip_prefix("```") else { continue };
        let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
        blocks.push(Block { language: language.to_owned(), text: text.join("\n") });
    }
    blocks
}

/// Returns a document's commands that run websocat, with their output, and all its other blocks.
fn partition_by_websocat(path: &str) -> (Vec<Block>, Vec<Block>) {
    let document = fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
    let mut runs_websocat = false;
    blocks(&document).into_iter().partition(|block| {
        if block.language != "text" {
            runs_websocat = block.language == "sh" && block.text.contains("websocat");
        }
        runs_websocat
    })
}

/// Checks a document's commands, except those that run websocat.
fn check_commands(path: &str, server: &Process) {
    let (_, blocks) = partition_by_websocat(path);
    check_blocks(path, &blocks, server);
}

/// Runs blocks of the document at `path` in one shell and checks their output.
fn check_blocks(path: &str, blocks: &[Block], server: &Process) {
    let output = run_in_shell(&shell_script(blocks, server));

    let stdout = String::from_utf8_lossy(&output.stdout);
    let printed_by_block: Vec<&str> = stdout.split(END_OF_BLOCK).collect();
    let errors = String::from_utf8_lossy(&output.stderr);
    let last_block = blocks.get(printed_by_block.len() - 1);
    assert!(output.status.success(), "{path}: this block failed: {last_block:#?}\n{errors}");

    for (index, block) in blocks.iter().enumerate() {
        if block.language != "text" {
            continue;
        }
        assert!(
            ["sh", "python"].contains(&blocks[index - 1].language.as_str()),
            "{path}: a `text` block must follow an `sh` or `python` block:\n{}",
            block.text
        );
        assert_lines_in_order(path, &block.text, printed_by_block[index - 1]);
    }
}

/// Returns a script that runs `blocks` against `server`. It prints [`END_OF_BLOCK`] after every
/// block, also after those that it does not run, so that the parts of its output match the blocks.
fn shell_script(blocks: &[Block], server: &Process) -> String {
    let mut script = Script::new();
    for (index, block) in blocks.iter().enumerate() {
        let text = block
            .text
            .replace("127.0.0.1:3000", &server.address.to_string())
            .replace("127.0.0.1:3100", "$CLUSTER")
            .replace(CLUSTER, CLUSTER_ON_FREE_PORTS);
        match block.language.as_str() {
            "sh" => script.push_shell(&text),
            "python" => script.push_python(&text),
            _ => {}
        }

        let next = blocks[index + 1..].iter().find(|later| later.language != "text");
        if !next.is_some_and(Block::continues_python) {
            script.leave_python();
        }
        script.end_block();
    }
    script.text
}

/// A shell script under construction.
struct Script {
    text: String,
    /// Whether the text ends inside the here-document that a Python interpreter reads.
    is_in_python: bool,
    /// Whether a [`LIVE_STREAM`] runs in the background and waits for its update.
    is_streaming: bool,
}

impl Script {
    fn new() -> Self {
        Self { text: SHELL_PRELUDE.to_owned(), is_in_python: false, is_streaming: false }
    }

    fn push_shell(&mut self, commands: &str) {
        if commands == "weir serve" {
            // A server is already running, on another port.
            return;
        }

        if commands.starts_with("weir serve ") {
            self.text += &commands.replace("$HOST:3000", "$HOST:0 --store none");
            self.text += SERVE_IN_BACKGROUND;
        } else if commands.contains(LIVE_STREAM) {
            self.text += commands;
            self.text += IN_BACKGROUND;
            self.is_streaming = true;
        } else if self.is_streaming {
            self.text += commands;
            self.text += SHOW_STREAM;
            self.is_streaming = false;
        } else {
            self.text += &commands.replace("$HOST:3000", "$HOST:$PORT");
        }
    }

    fn push_python(&mut self, code: &str) {
        if !self.is_in_python {
            self.text += &format!("{PYTHON} - <<'END OF PYTHON'\n");
            self.is_in_python = true;
        }
        self.text += code;
    }

    fn leave_python(&mut self) {
        if self.is_in_python {
            self.text += "\nEND OF PYTHON";
            self.is_in_python = false;
        }
    }

    fn end_block(&mut self) {
        if self.is_in_python {
            self.text += &format!("\nprint(end='{END_OF_BLOCK}')\n");
        } else {
            self.text += &format!("\nprintf '{END_OF_BLOCK}'\n");
        }
    }
}

/// Runs `script` with the binary under test on the `PATH`, in a temporary directory that contains
/// only `scenarios/`.
fn run_in_shell(script: &str) -> Output {
    let dir = tempfile::tempdir().unwrap();
    symlink(Path::new(ROOT).join("scenarios"), dir.path().join("scenarios")).unwrap();

    let binary = Path::new(env!("CARGO_BIN_EXE_weir"));
    let system_path = std::env::var("PATH").unwrap();
    Command::new("sh")
        .args(["-c", script])
        .current_dir(dir.path())
        .env("XDG_STATE_HOME", dir.path())
        .env("PATH", format!("{}:{system_path}", binary.parent().unwrap().display()))
        .output()
        .unwrap()
}

/// Asserts that the lines of `expected_lines` appear in `printed` in order, possibly among others.
fn assert_lines_in_order(path: &str, expected_lines: &str, printed: &str) {
    let mut remaining = printed.lines();
    for expected in expected_lines.lines() {
        let is_printed = remaining.any(|line| matches(line.trim(), expected.trim()));
        assert!(is_printed, "{path}: expected the line\n{expected}\nin the output\n{printed}");
    }
}

/// Returns whether `line` matches `expected`, in which `…` is a wildcard.
fn matches(line: &str, expected: &str) -> bool {
    let mut parts = expected.split('…');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = line.strip_prefix(first) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[test]
fn readme_commands_run_in_order() {
    check_commands("README.md", &Process::start(&[]));
}

/// Checks the selected pages of the manual in order, except for the heavy ones, against one server.
fn check_manual(is_selected: impl Fn(&str) -> bool) {
    let store = tempfile::tempdir().unwrap();
    let server = Process::start(&["--store", store.path().to_str().unwrap()]);
    let mut selected = pages(MANUAL_DIR);
    selected.retain(|page| is_selected(page) && !HEAVY_PAGES.contains(&page.as_str()));

    assert!(!selected.is_empty());
    for page in selected {
        check_commands(&page, &server);
    }
}

#[test]
fn manual_commands_run_in_order() {
    check_manual(|page| !page.starts_with(SIMULATOR) && !page.starts_with(OPERATIONS));
}

#[test]
fn commands_of_the_operations_chapter_run_in_order() {
    check_manual(|page| page.starts_with(OPERATIONS));
}

#[test]
fn commands_of_the_simulator_chapter_run_in_order() {
    check_manual(|page| page.starts_with(SIMULATOR));
}

mod heavy {
    use super::*;

    #[test]
    fn websocat_commands_run() {
        let server = Process::start(&[]);
        let mut checked_blocks = 0;
        for page in pages(MANUAL_DIR).into_iter().chain(["README.md".to_owned()]) {
            let (blocks, _) = partition_by_websocat(&page);
            check_blocks(&page, &blocks, &server);
            checked_blocks += blocks.len();
        }
        assert!(checked_blocks > 0);
    }

    #[test]
    fn pages_with_heavy_packages_run_and_the_dashboard_shows_the_worst_outage() {
        let store = tempfile::tempdir().unwrap();
        let server = Process::start(&["--store", store.path().to_str().unwrap()]);
        for page in HEAVY_PAGES {
            check_commands(page, &server);
        }
        let banner = run_script("power_grid_tutorial.mjs", &[&format!("{}/", server.origin)]);
        let banner = banner.as_str().unwrap();
        assert!(["line 26", "line 28", "160"].iter().all(|part| banner.contains(part)), "{banner}");
    }
}
