//! Architecture tests: no layer has an import cycle, pure layers use no clock or I/O, and a node's
//! actors do not import each other. Each layer is a crate, so Cargo enforces their order.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Folders whose files are also checked for import cycles.
const GROUPS: &[&str] = &[
    "node::api",
    "protocol::queries",
    "protocol::solve",
    "protocol::storage",
    "protocol::stream",
    "protocol::verification",
    "simulation::checks",
    "simulation::clients",
    "simulation::cluster",
    "simulation::scenario",
    "simulation::trace",
    "http::api",
    "http::middleware",
    "http::request",
    "http::transport",
];

/// The modules of a node that its actors may import.
const SHARED_BY_ACTORS: [&str; 6] =
    ["actors", "messages", "name_registry", "placement", "store_health", "takeovers"];

/// External crates and modules that each pure layer must not use.
const BANNED_IMPORTS: [(&str, &[&str]); 3] = [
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

/// A module of a layer, or a file of one of the [`GROUPS`]. Imports are checked between the modules
/// that have the same parent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Module {
    parent: String,
    name: String,
}

/// The modules that each module imports.
type ImportGraph = BTreeMap<Module, BTreeSet<Module>>;

fn import_graph() -> ImportGraph {
    let mut graph = ImportGraph::new();
    for source in sources() {
        let Some(module) = source.module() else { continue };
        let code: String = source.lines().map(|(_, line)| line.to_owned() + "\n").collect();
        // Test modules may import anything.
        let code = code.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        let prefix = if source.layer == "cli" { "crate::cli::" } else { "crate::" };
        add_imports(&mut graph, &source.layer, &module, &names_after(code, prefix));

        let folder = format!("{}::{module}", source.layer);
        if GROUPS.contains(&&*folder) {
            let imported = names_after(code, &format!("{prefix}{module}::"));
            add_imports(&mut graph, &folder, source.file_in(&module), &imported);
        }
    }
    graph
}

fn add_imports(graph: &mut ImportGraph, parent: &str, importer: &str, imported: &[&str]) {
    let module = |name: &str| Module { parent: parent.to_owned(), name: name.to_owned() };
    let imports = graph.entry(module(importer)).or_default();
    for &name in imported {
        if name != importer {
            imports.insert(module(name));
        }
    }
}

#[test]
fn layers_have_no_import_cycles() {
    let mut graph = import_graph();

    // A module that imports no remaining module is not in a cycle. Remove such modules until none
    // is left.
    loop {
        let remaining: BTreeSet<_> = graph.keys().cloned().collect();
        graph.retain(|_, imports| !imports.is_disjoint(&remaining));
        if graph.len() == remaining.len() {
            break;
        }
    }

    assert!(graph.is_empty(), "modules that are in an import cycle or depend on one: {graph:#?}");
}

#[test]
fn layers_name_their_closure_parameters_and_make_one_binding_per_statement() {
    // The ways in which `it` can stand among the parameters of a closure.
    let vague_parameters =
        [("|", "|"), ("|&", "|"), ("|", ":"), ("|", ","), (" ", "|"), (" ", ")|")]
            .map(|(before, after)| format!("{before}it{after}"));
    let mut violations = Vec::new();
    for source in sources() {
        for (number, line) in source.lines() {
            if vague_parameters.iter().any(|parameter| line.contains(parameter)) {
                violations.push(source.violation(number, "calls a closure parameter `it`"));
            }
            if line.trim_start().starts_with("let (")
                && line.contains(") = (")
                && line.ends_with(");")
            {
                violations.push(source.violation(number, "packs several bindings into one `let`"));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn pure_layers_use_no_clock_or_io() {
    let mut violations = Vec::new();
    for source in sources() {
        let Some((_, banned)) = BANNED_IMPORTS.iter().find(|(layer, _)| *layer == source.layer)
        else {
            continue;
        };
        for (number, line) in source.lines() {
            // `Duration` is a plain value and does not read the clock.
            let line = line.replace("std::time::Duration", "");
            for name in *banned {
                if line.contains(&format!("{name}::")) || line.contains(&format!("use {name}")) {
                    violations.push(source.violation(number, &format!("uses `{name}`")));
                }
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn node_actors_do_not_import_each_other() {
    let mut violations = Vec::new();
    let is_actor = |source: &Source| source.module().as_deref() == Some("actors");
    let actors = Vec::from_iter(sources().into_iter().filter(is_actor));
    assert!(!actors.is_empty(), "the actors have moved");

    for source in actors {
        // The store shares the lease with the actor that renews it.
        let allowed_actors = [source.file_in("actors"), "lease"];
        for (number, line) in source.lines() {
            let mut modules = names_after(line, "crate::");
            modules.retain(|module| !SHARED_BY_ACTORS.contains(module));
            let mut actors = names_after(line, "crate::actors::");
            actors.retain(|actor| !allowed_actors.contains(actor));

            for import in modules.into_iter().chain(actors) {
                violations.push(source.violation(number, &format!("imports `{import}`")));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn scanner_finds_imports() {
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
    /// Returns the lines that are not comments, with one-based line numbers.
    fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let code = |line: &str| !line.trim_start().starts_with("//");
        (1..).zip(self.text.lines()).filter(move |(_, line)| code(line))
    }

    /// Returns the top-level module of the layer that contains this file, or `None` for the layer's
    /// root file.
    fn module(&self) -> Option<String> {
        let mut parts = self.path.iter().skip_while(|part| *part != &*self.layer);
        let module = Path::new(parts.nth(1)?).file_stem()?.to_str()?;
        (module != "mod" && module != "lib").then(|| module.to_owned())
    }

    /// Returns the name of the file or subfolder of `folder` that contains this file.
    fn file_in(&self, folder: &str) -> &str {
        let parts = self.path.iter().rev().take_while(|part| *part != folder);
        Path::new(parts.last().unwrap()).file_stem().unwrap().to_str().unwrap()
    }

    fn violation(&self, line: usize, message: &str) -> String {
        format!("{}:{line} {message}", self.path.display())
    }
}

/// Returns every file under `src` that belongs to a layer.
fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect_files(&root, &mut files);
    files
        .into_iter()
        .filter_map(|path| {
            let relative = path.strip_prefix(&root).ok()?;
            let relative = relative.strip_prefix("server").unwrap_or(relative);
            let first = relative.components().next()?.as_os_str().to_str()?;
            let layer = first.trim_end_matches(".rs").to_owned();
            let text = fs::read_to_string(&path).ok()?;
            (layer != "lib" && layer != "main").then_some(Source { path, layer, text })
        })
        .collect()
}

fn collect_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // The tests and examples of the library crates are in no layer.
            if !path.ends_with("tests") && !path.ends_with("examples") {
                collect_files(&path, files);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Returns the identifier that follows each occurrence of `prefix`. For a brace list, returns the
/// first identifier of each item.
fn names_after<'a>(line: &'a str, prefix: &str) -> Vec<&'a str> {
    let identifier = |text: &'a str| {
        let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        &text[..end]
    };
    let mut names = Vec::new();
    for (position, _) in line.match_indices(prefix) {
        let rest = &line[position + prefix.len()..];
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
