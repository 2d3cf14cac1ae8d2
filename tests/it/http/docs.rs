//! README and the guide hold what they say: their commands run in order, and their links lead somewhere.
//!
//! A block marked `sh` is run. A block marked `text` after it is what the commands are to print: these lines in
//! this order, among others, with anything where it has `…`.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::http::process::Process;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const MANUAL_DIR: &str = "docs";

/// What a user has done before, in a shell that ends with the first command that fails. The binary of this test
/// stands for the one that `cargo run --release` builds.
const SHELL_PRELUDE: &str = "set -e\n\
    cargo() { [ \"$1 $2 $3\" = 'run --release --' ] && shift 3 && weir \"$@\"; }\n";

/// With SciPy, and the package as it stands here.
const PYTHON: &str = concat!(
    "PYTHONPATH=",
    env!("CARGO_MANIFEST_DIR"),
    "/clients/python/python ",
    env!("CARGO_MANIFEST_DIR"),
    "/.tools/python/bin/python"
);

const CLUSTER: &str = "weir cluster --nodes 4 --validators --port 3100 &";
/// It ends by itself where a later command fails.
const CLUSTER_ON_FREE_PORTS: &str = ": > cluster; timeout 60 weir cluster --nodes 4 --validators --port 0 > cluster &\n\
    until grep -q Ctrl-C cluster; do kill -0 $!; done\n\
    CLUSTER=$(grep -m1 -o '127.0.0.1:[0-9]*' cluster)";
/// Printed after each block.
const END_OF_BLOCK: char = '\u{1e}';

#[derive(Debug)]
struct Block {
    language: String,
    text: String,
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

/// Runs the commands of a document in one shell, in an empty folder that has `scenarios/`.
fn check_commands(path: &str, server: &Process) {
    let blocks = blocks(&fs::read_to_string(Path::new(ROOT).join(path)).unwrap());
    let dir = tempfile::tempdir().unwrap();
    symlink(Path::new(ROOT).join("scenarios"), dir.path().join("scenarios")).unwrap();
    let mut script = SHELL_PRELUDE.to_owned();
    for Block { language, text } in &blocks {
        let text = text.replace("127.0.0.1:3000", &server.address.to_string());
        let text =
            text.replace("127.0.0.1:3100", "$CLUSTER").replace(CLUSTER, CLUSTER_ON_FREE_PORTS);
        match language.as_str() {
            // It runs already, at another port.
            "sh" if text == "weir serve" => {}
            // In a shell of its own, as people have it.
            "sh" if text.starts_with("weir serve ") => {
                script += &text.replace("$HOST:3000", "$HOST:0 --store none");
                script += " > served & trap \"kill $!\" EXIT\nuntil grep -q listens served; do :; done\n\
                           PORT=$(head -1 served | grep -o '[0-9]*$')";
            }
            "sh" => script += &text.replace("$HOST:3000", "$HOST:$PORT"),
            "python" => {
                write!(script, "{PYTHON} - <<'END OF PYTHON'\n{text}\nEND OF PYTHON").unwrap();
            }
            _ => {}
        }
        write!(script, "\nprintf '{END_OF_BLOCK}'\n").unwrap();
    }
    let binary = Path::new(env!("CARGO_BIN_EXE_weir"));
    let system_path = std::env::var("PATH").unwrap();
    let output = Command::new("sh")
        .args(["-c", &script])
        .current_dir(dir.path())
        .env("PATH", format!("{}:{system_path}", binary.parent().unwrap().display()))
        .env("WEIR_BINARY", binary)
        .output()
        .unwrap();
    let output_text = String::from_utf8_lossy(&output.stdout);
    let printed: Vec<&str> = output_text.split(END_OF_BLOCK).collect();
    let errors = String::from_utf8_lossy(&output.stderr);
    let last_block = blocks.get(printed.len() - 1);
    assert!(output.status.success(), "{path} fails here: {last_block:#?}\n{errors}");
    for (index, block) in blocks.iter().enumerate().filter(|(_, block)| block.language == "text") {
        assert_eq!(blocks[index - 1].language, "sh", "{path}: what prints this?\n{}", block.text);
        let mut lines = printed[index - 1].lines();
        for expected in block.text.lines() {
            let is_printed = lines.any(|line| matches(line.trim(), expected));
            assert!(is_printed, "{path} promises\n{expected}\nof\n{}", printed[index - 1]);
        }
    }
}

/// Whether a line is the promised one, in which `…` stands for anything.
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

fn chapters() -> Vec<String> {
    let files = fs::read_dir(Path::new(ROOT).join(MANUAL_DIR)).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut chapters: Vec<String> = names.map(|name| format!("{MANUAL_DIR}/{name}")).collect();
    chapters.sort_unstable();
    chapters
}

#[test]
fn readme_commands_run_in_order() {
    check_commands("README.md", &Process::start(&[]));
}

#[test]
fn manual_commands_run_in_order() {
    let server = Process::start(&[]);
    chapters().iter().for_each(|chapter| check_commands(chapter, &server));
}

/// The anchors of a document, as code hosts make them of its headings.
fn anchors(document: &str) -> Vec<String> {
    let headings = document.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let slug = title.chars().filter(|it| it.is_alphanumeric() || [' ', '-'].contains(it));
        slug.collect::<String>().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

#[test]
fn links_between_documents_resolve() {
    let mut documents = chapters();
    for chapter in &documents {
        let name = Path::new(chapter).file_stem().unwrap().to_str().unwrap();
        let text = fs::read_to_string(Path::new(ROOT).join(chapter)).unwrap();
        assert_eq!(anchors(&text)[0], name, "a chapter is named after its title");
    }
    let others = ["README.md", "ARCHITECTURE.md", "benches/README.md", "deploy/README.md"];
    documents.extend(others.map(str::to_owned));
    for document in documents {
        let path = Path::new(ROOT).join(&document);
        let text = fs::read_to_string(&path).unwrap();
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file: PathBuf = match file {
                "" => path.clone(),
                _ => path.parent().unwrap().join(file),
            };
            assert!(file.exists(), "{document} links to {target}");
            if !anchor.is_empty() {
                let found = anchors(&fs::read_to_string(&file).unwrap());
                assert!(found.iter().any(|it| it == anchor), "{document} links to {target}");
            }
        }
    }
}
