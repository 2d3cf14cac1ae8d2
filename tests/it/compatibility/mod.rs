//! Checks that the types which are stored, or sent between nodes, only grow.
//!
//! The definitions are read from the source code, so every field and variant is covered, whether or
//! not a test constructs it. `declared.txt` lists the roots, and `baseline.txt` describes what they
//! have reached so far. `comparison` has the rules, and `samples` covers the handwritten encodings.
//!
//! The check cannot see a change of meaning: another unit, another default value, or a stricter
//! validation.

mod baseline;
mod comparison;
mod extraction;
mod macros;
mod mutations;
mod samples;
mod schema;
mod sources;

use std::path::Path;
use std::{env, fs};

use baseline::Additions;
use extraction::{DECLARED, Extraction};
use serde_json::json;
use sources::{Declaration, Sources, is_derived};
use weir_policy::correction::Cause;
use weir_protocol::problem::ProblemKind;

/// The modules in which every deserializable type must be reachable from a root.
const FULLY_COVERED: [&str; 3] = ["weir_protocol::storage::", "weir_store::", "weir_swarm::"];

#[test]
fn stored_and_linked_types_match_the_baseline() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = read_sources(repository);
    let extraction = Extraction::from_roots(&sources);
    assert_roots_are_complete(&sources, &extraction);

    // These enums are converted to strings, so their definitions do not show their names.
    let mut schema = extraction.schema;
    schema.add_names("correction_causes", Cause::ALL.map(|cause| cause.as_str().to_owned()));
    let problem_type = |kind| json!(kind)["type"].as_str().unwrap().to_owned();
    schema.add_names("problem_types", ProblemKind::ALL.map(problem_type));

    let is_recording = env::var("RECORD_TYPES").is_ok_and(|value| value == "1");
    let additions = if is_recording { Additions::Record } else { Additions::Reject };
    let file = repository.join("tests/it/compatibility/baseline.txt");
    baseline::check(&file, &schema, additions).unwrap_or_else(|message| panic!("{message}"));
}

fn read_sources(repository: &Path) -> Sources {
    let mut sources = Sources::default();
    sources.add_text(DECLARED, include_str!("declared.txt"));

    let server = fs::read_dir(repository.join("src/server")).unwrap();
    let folders = server.map(|entry| entry.unwrap().path()).chain([repository.join("src/solver")]);
    for folder in folders.filter(|folder| folder.is_dir()) {
        sources.add_crate(&format!("weir_{}", folder.file_name().unwrap().display()), &folder);
    }
    sources
}

fn assert_roots_are_complete(sources: &Sources, extraction: &Extraction<'_>) {
    for (path, declaration) in &sources.declarations {
        if matches!(declaration, Declaration::Data(data) if is_derived(data))
            && FULLY_COVERED.iter().any(|module| path.starts_with(module))
        {
            let is_reached = extraction.reached.contains(path);
            assert!(is_reached, "no root reaches `{path}`; add one to `declared.txt`");
        }
    }
}
