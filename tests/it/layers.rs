//! The layers hold: each names only lower ones, pure layers stay pure, and the actors of a node never name each other.
//! A breach is reported with its file and line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// From the ground up. Those of one storey do not name each other.
const STOREYS: [&[&str]; 12] = [
    &["ids"],
    &["solver"],
    &["formats", "layout"],
    &["policy"],
    &["protocol"],
    &["runtime"],
    &["stream"],
    &["session"],
    &["swarm"],
    &["node"],
    &["http", "simulation"],
    &["cli"],
];

const GROUPS: [&str; 5] =
    ["solver::live", "http::api", "http::middleware", "http::request", "http::transport"];

/// What a layer may not reach for outside the crate.
const OUTSIDE: [(&str, &[&str]); 3] = [
    (
        "solver",
        &[
            "actix",
            "tokio",
            "std::fs",
            "std::net",
            "std::env",
            "std::time",
            "std::thread",
            "serde_json",
        ],
    ),
    (
        "policy",
        &[
            "actix",
            "tokio",
            "std::fs",
            "std::net",
            "std::env",
            "std::thread",
            "serde_json",
            "rayon",
        ],
    ),
    ("protocol", &["actix", "tokio", "std::fs", "std::net", "std::env", "std::thread"]),
];

fn storey(layer: &str) -> Option<usize> {
    STOREYS.iter().position(|layers| layers.contains(&layer))
}

#[test]
fn each_layer_names_only_lower_ones() {
    let mut breaches = Vec::new();
    // Cargo checks the layers that are crates.
    for source in sources().into_iter().filter(|it| !["solver", "formats"].contains(&&*it.layer)) {
        let own = storey(&source.layer).unwrap_or_else(|| panic!("`{}` is no layer", source.layer));
        for (number, line) in source.lines() {
            for named in names_after(line, "crate::") {
                if named != source.layer && storey(named).is_some_and(|storey| storey >= own) {
                    breaches.push(source.breach(number, &format!("names `{named}`")));
                }
            }
        }
    }
    assert!(breaches.is_empty(), "\n{}", breaches.join("\n"));
}

#[test]
fn files_of_a_layer_do_not_name_each_other_in_circles() {
    let mut names = BTreeMap::<(String, String), BTreeSet<String>>::new();
    for source in sources() {
        let Some(own) = source.inside() else { continue };
        let code: String = source.lines().map(|(_, line)| line.to_owned() + "\n").collect();
        // Tests may look at whom they like.
        let code = code.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        // The solver and the formats are crates of their own.
        let is_crate = ["solver", "formats"].contains(&source.layer.as_str());
        let prefix =
            if is_crate { "crate::".to_owned() } else { format!("crate::{}::", source.layer) };
        // The one allowed cycle: method selection searches for a bound, and that search solves a system.
        let is_allowed =
            |named: &str| source.path.ends_with("solver/bounds/search.rs") && named == "cold";
        let named = names_after(code, &prefix).into_iter();
        let others = named.filter(|named| **named != own && !is_allowed(named)).map(str::to_owned);
        names.entry((source.layer.clone(), own.clone())).or_default().extend(others);
        // The same holds for the files inside the folders that only group files.
        let folder = format!("{}::{own}", source.layer);
        if GROUPS.contains(&&*folder) {
            let parts = source.path.iter().rev().take_while(|part| *part != &*own);
            let file = Path::new(parts.last().unwrap()).file_stem().unwrap().to_str().unwrap();
            let named = names_after(code, &format!("{prefix}{own}::"));
            let others = named.into_iter().filter(|named| *named != file).map(str::to_owned);
            names.entry((folder, file.to_owned())).or_default().extend(others);
        }
    }
    // Who names nobody that is left is in no circle.
    loop {
        let left: BTreeSet<_> = names.keys().cloned().collect();
        names.retain(|(layer, _), named| {
            named.iter().any(|named| left.contains(&(layer.clone(), named.clone())))
        });
        if names.len() == left.len() {
            break;
        }
    }
    assert!(names.is_empty(), "in circles, or naming such: {names:#?}");
}

#[test]
fn pure_layers_reach_for_no_clock_and_no_io() {
    let mut breaches = Vec::new();
    for source in sources() {
        let Some((_, banned)) = OUTSIDE.iter().find(|(layer, _)| *layer == source.layer) else {
            continue;
        };
        for (number, line) in source.lines() {
            // A length of time is a value; reading a clock is not.
            let line = line.replace("std::time::Duration", "");
            for name in *banned {
                if line.contains(&format!("{name}::")) || line.contains(&format!("use {name}")) {
                    breaches.push(source.breach(number, &format!("reaches for `{name}`")));
                }
            }
        }
    }
    assert!(breaches.is_empty(), "\n{}", breaches.join("\n"));
}

#[test]
fn actors_of_a_node_never_name_each_other() {
    let mut breaches = Vec::new();
    for source in sources().into_iter().filter(|source| source.layer == "node") {
        // Who is connected to whom is told in `mod.rs`. Some more files are parts of the node itself, and no actors.
        let is_actor = |own: &String| {
            !["agents", "consistency", "feeds", "questions", "relay"].contains(&own.as_str())
        };
        let Some(own) = source.inside().filter(is_actor) else { continue };
        for (number, line) in source.lines() {
            for named in names_after(line, "crate::node::") {
                if named != own && named != "messages" {
                    breaches.push(source.breach(number, &format!("names `{named}`")));
                }
            }
        }
    }
    assert!(breaches.is_empty(), "\n{}", breaches.join("\n"));
}

#[test]
fn the_scanner_sees_breaches() {
    assert_eq!(names_after("use crate::http::server;", "crate::"), ["http"]);
    assert_eq!(names_after("let x = crate::cli::run(crate::ids::A);", "crate::"), ["cli", "ids"]);
    assert!(names_after("pub(crate) fn f()", "crate::").is_empty());
    assert!(sources().len() > 30, "the scanner found {} files", sources().len());
}

struct Source {
    path: PathBuf,
    layer: String,
    text: String,
}

impl Source {
    /// Numbered lines without comments.
    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let code = |line: &str| !line.trim_start().starts_with("//");
        (1..).zip(self.text.lines()).filter(move |(_, line)| code(line))
    }

    /// The file or folder of its layer; none for what only lists the others.
    fn inside(&self) -> Option<String> {
        let mut parts = self.path.iter().skip_while(|part| *part != &*self.layer);
        let own = Path::new(parts.nth(1)?).file_stem()?.to_str()?;
        (own != "mod" && own != "lib").then(|| own.to_owned())
    }

    fn breach(&self, line: usize, what: &str) -> String {
        format!("{}:{line} {what}", self.path.display())
    }
}

/// Every file below `src` that belongs to a layer.
fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect(&root, &mut files);
    files
        .into_iter()
        .filter_map(|path| {
            let inside = path.strip_prefix(&root).ok()?;
            let first = inside.components().next()?.as_os_str().to_str()?;
            let layer = first.trim_end_matches(".rs").to_owned();
            let text = fs::read_to_string(&path).ok()?;
            (layer != "lib" && layer != "main").then_some(Source { path, layer, text })
        })
        .collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // The tests and examples of the library crates are in no layer.
            if !path.ends_with("tests") && !path.ends_with("examples") {
                collect(&path, files);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// The identifiers that follow each `prefix` in a line; a brace list after it gives all its heads.
fn names_after<'a>(line: &'a str, prefix: &str) -> Vec<&'a str> {
    let identifier = |text: &'a str| {
        let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        &text[..end]
    };
    let mut names = Vec::new();
    for (at, _) in line.match_indices(prefix) {
        let rest = &line[at + prefix.len()..];
        match rest.strip_prefix('{') {
            Some(list) => {
                let list = list.split('}').next().unwrap_or_default();
                names.extend(list.split(',').map(|item| identifier(item.trim())));
            }
            None => names.push(identifier(rest)),
        }
    }
    names.retain(|name| !name.is_empty());
    names
}
