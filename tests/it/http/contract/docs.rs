//! Checks that the links in the README and the manual resolve.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::http::docs::{MANUAL_DIR, ROOT, pages};

const OTHER_DOCUMENTS: [&str; 7] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "benches/README.md",
    "deploy/README.md",
];

/// Returns the anchors that code hosting sites generate from a document's headings.
fn anchors(document: &str) -> Vec<String> {
    let headings = document.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let slug = title
            .chars()
            .filter(|character| character.is_alphanumeric() || [' ', '-', '_'].contains(character));
        slug.collect::<String>().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

fn relative_links(document: &str) -> impl Iterator<Item = &str> {
    let targets = document.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

#[test]
fn summary_lists_every_page_of_the_manual() {
    let summary_path = format!("{MANUAL_DIR}/SUMMARY.md");
    let summary = fs::read_to_string(Path::new(ROOT).join(&summary_path)).unwrap();
    let links = relative_links(&summary).map(|page| format!("{MANUAL_DIR}/{page}"));
    let mut listed: Vec<String> = links.chain([summary_path]).collect();
    listed.sort_unstable();
    assert_eq!(listed, pages(MANUAL_DIR));
}

#[test]
fn links_between_documents_resolve() {
    for document in pages(MANUAL_DIR).into_iter().chain(OTHER_DOCUMENTS.map(str::to_owned)) {
        let path = Path::new(ROOT).join(&document);
        let text = fs::read_to_string(&path).unwrap();
        for target in relative_links(&text) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file: PathBuf = match file {
                "" => path.clone(),
                _ => path.parent().unwrap().join(file),
            };
            assert!(file.exists(), "{document}: broken link to {target}");
            // The built book contains nothing from outside its directory.
            if document.starts_with(MANUAL_DIR) {
                let manual = Path::new(ROOT).join(MANUAL_DIR).canonicalize().unwrap();
                let is_inside = file.canonicalize().unwrap().starts_with(manual);
                assert!(is_inside, "{document}: the link to {target} leaves the manual");
            }
            if !anchor.is_empty() {
                let found = anchors(&fs::read_to_string(&file).unwrap());
                assert!(
                    found.iter().any(|heading| heading == anchor),
                    "{document}: unknown anchor in {target}"
                );
            }
        }
    }
}
