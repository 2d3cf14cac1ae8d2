//! Tests of the check itself, on small definitions before and after a change.

use std::fs;

use super::baseline::{self, Additions};
use super::comparison::{Change, compare};
use super::extraction::{DECLARED, Extraction};
use super::schema::Schema;
use super::sources::Sources;

const ORIGINAL: &str = r#"
    #[derive(Deserialize)]
    struct Roots { link: Message, log: Postcard<Vec<Edit<u32>>>, peer: Peer }

    #[derive(Deserialize)]
    struct Peer { proof: Signed }

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Signed { hash: u8 }

    #[derive(Deserialize)]
    enum Message { Ping, Reply(u64, Result<Box<Status>, errors::Error>), Batch(Vec<Message>) }

    #[derive(Deserialize)]
    struct Status { version: Version, note: Option<String>, #[serde(default)] age: u32 }

    #[derive(Deserialize)]
    struct Version(u64);

    mod errors {
        #[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(tag = "kind"))]
        enum Error { #[serde(alias = "Occupied")] Busy, Stale { behind: super::Version } }
    }

    #[derive(Deserialize)]
    struct Edit<Index> { row: Index, column: Index, action: Action }

    #[derive(Deserialize)]
    enum Action { Set(f64), Add(f64) }
"#;

fn schema(text: &str) -> Schema {
    let mut sources = Sources::default();
    sources.add_text(DECLARED, text);
    Extraction::from_roots(&sources).schema
}

fn mutated(old: &str, new: &str) -> Schema {
    assert!(ORIGINAL.contains(old), "{old}");
    schema(&ORIGINAL.replace(old, new))
}

#[track_caller]
fn assert_changes<const N: usize>(old: &str, new: &str, expected: [(&str, Change); N]) {
    let baseline = Schema::parse(&schema(ORIGINAL).to_string());
    let differences = compare(&baseline, &mutated(old, new));
    let found = Vec::from_iter(differences.into_iter().map(|found| (found.place, found.change)));
    assert_eq!(found, expected.map(|(place, change)| (place.to_owned(), change)));
}

fn retyped(from: &str, to: &str) -> Change {
    Change::Retyped { from: from.to_owned(), to: to.to_owned() }
}

#[test]
fn refactoring_that_keeps_the_encoding_is_no_change() {
    assert_changes("Status", "Report", []);
    assert_changes("errors", "problems", []);
    assert_changes("Box<Status>", "Arc<Status>", []);
    assert_changes("version: Version", "version: u64", []);
    assert_changes("version: Version", r#"#[serde(rename = "version")] number: Version"#, []);
    assert_changes("Ping, Reply", "#[serde(skip)] Local(Unknown), Ping, Reply", []);
    assert_changes("note:", r#"#[serde(skip_serializing_if = "Option::is_none")] note:"#, []);
    assert_changes(
        "struct Status { version: Version,",
        "struct Head { version: Version }
         use self::Head as Start;
         #[derive(Deserialize)] struct Status { #[serde(flatten)] start: Start,",
        [],
    );
}

#[test]
fn removing_or_renaming_is_incompatible() {
    assert_changes("note: Option<String>,", "", [("Status.note", Change::Removed)]);
    assert_changes("Ping,", "#[serde(skip)] Ping,", [("Message.Ping", Change::Removed)]);
    assert_changes(
        r#"#[serde(alias = "Occupied")]"#,
        "",
        [("Error.alias Occupied", Change::Removed)],
    );
    assert_changes("link: Message,", "", [("Roots.link", Change::Removed)]);
    assert_changes(
        "behind:",
        "lag:",
        [("Error::Stale.behind", Change::Removed), ("Error::Stale.lag", Change::NewRequiredField)],
    );
    assert_changes(
        "Ping,",
        r#"#[serde(alias = "Ping")] Echo,"#,
        [
            ("Message.Echo", Change::NewVariant),
            ("Message.Ping", Change::Removed),
            ("Message.alias Ping", Change::NewVariant),
        ],
    );
}

#[test]
fn changing_a_type_is_incompatible() {
    assert_changes("age: u32", "age: u64", [("Status.age", retyped("u32", "u64"))]);
    assert_changes("Ping,", "Ping(u8),", [("Message.Ping", retyped("unit", "u8"))]);
    assert_changes(
        "struct Version(u64)",
        r#"#[serde(try_from = "String")] struct Version(u64)"#,
        [
            ("Error::Stale.behind", retyped("u64", "string")),
            ("Status.version", retyped("u64", "string")),
        ],
    );

    let reply = |tag| format!("tuple<u64, result<Status (struct), Error (enum tagged by {tag})>>");
    assert_changes("kind", "type", [("Message.Reply", retyped(&reply("kind"), &reply("type")))]);
    let longer = reply("kind").replace(">>", ">, bool>");
    assert_changes(
        "Error>)",
        "Error>, bool)",
        [("Message.Reply", retyped(&reply("kind"), &longer))],
    );
}

#[test]
fn changing_what_is_required_is_incompatible() {
    assert_changes("age: u32", "age: u32, size: u8", [("Status.size", Change::NewRequiredField)]);
    assert_changes("#[serde(default)]", "", [("Status.age", Change::NowRequired)]);
    assert_changes(
        "note:",
        r#"#[serde(deserialize_with = "Option::deserialize")] note:"#,
        [("Status.note", Change::NowRequired)],
    );
    assert_changes(
        "version:",
        r#"#[serde(default, skip_serializing_if = "is_default")] version:"#,
        [("Status.version", Change::NoLongerRequired)],
    );
}

#[test]
fn positional_type_can_only_gain_variants_at_its_end() {
    assert_changes("Add(f64)", "Add(f64), Clear", [("Action.Clear", Change::NewVariant)]);
    assert_changes(
        "Add(f64)",
        "Clear, Add(f64)",
        [("Action.Add", Change::Repositioned), ("Action.Clear", Change::NewVariant)],
    );
    assert_changes(": Action", ": Action, old: Option<f64>", [("Edit.old", Change::Repositioned)]);
    assert_changes(
        "row: Index, column: Index",
        "column: Index, row: Index",
        [("Edit.column", Change::Repositioned), ("Edit.row", Change::Repositioned)],
    );
}

#[test]
fn optional_fields_and_variants_are_additions() {
    assert_changes("note:", "size: Option<u8>, note:", [("Status.size", Change::NewOptionalField)]);
    assert_changes("Busy,", "Busy, Full,", [("Error.Full", Change::NewVariant)]);
    assert_changes("link:", "lease: Status, link:", [("Roots.lease", Change::NewRoot)]);
}

#[test]
fn denying_unknown_fields_prevents_additions() {
    assert_changes(
        "hash: u8",
        "hash: u8, salt: Option<u8>",
        [("Signed.salt", Change::NewFieldOfClosedStruct)],
    );
    assert_changes(
        "struct Peer",
        "#[serde(deny_unknown_fields)] struct Peer",
        [("Roots.peer", retyped("Peer (struct)", "Peer (closed struct)"))],
    );
}

#[test]
#[should_panic(expected = "`declared::Status.version` may be omitted")]
fn omitting_a_field_without_a_default_is_rejected() {
    mutated("version:", r#"#[serde(skip_serializing_if = "is_default")] version:"#);
}

#[test]
#[should_panic(expected = "`compact` has a handwritten encoding")]
fn handwritten_encoding_needs_a_stand_in() {
    mutated("version:", r#"#[serde(with = "compact")] version:"#);
}

#[test]
fn recording_only_adds_to_the_baseline() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let check = |schema, additions| baseline::check(file.path(), schema, additions);
    let original = schema(ORIGINAL);
    let extended = mutated("Busy,", "Busy, Full,");
    check(&original, Additions::Record).unwrap();

    assert!(check(&extended, Additions::Reject).unwrap_err().contains("`Error.Full`"));
    check(&extended, Additions::Record).unwrap();
    check(&extended, Additions::Reject).unwrap();

    let recorded = fs::read(file.path()).unwrap();
    assert!(check(&original, Additions::Record).unwrap_err().contains("`Error.Full`"));
    assert_eq!(fs::read(file.path()).unwrap(), recorded);
}
