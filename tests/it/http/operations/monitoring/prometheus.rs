//! Compares the dashboard and the alert rules with the server's metrics.

use crate::support::http::client::get;
use crate::support::http::monitoring::{DASHBOARD, RULES, Scrape, start};

/// A query with `or vector(0)` has samples even if it misspells a metric.
#[test]
fn dashboard_and_rules_name_only_metrics_that_exist() {
    let server = start("", &[]);
    assert_eq!(get(server.address, "/livez").status, 200);
    let exported = Scrape::of(server.address).0;
    let text = format!("{DASHBOARD}{}", std::fs::read_to_string(RULES).unwrap());
    let words =
        text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    for name in words.filter(|word| word.starts_with("weir_") && !word.starts_with("weir_tls_")) {
        assert!(exported.keys().any(|series| series.split('{').next() == Some(name)), "{name}");
    }
}
