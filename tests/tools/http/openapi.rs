//! Tests the API documentation page in a browser.

use serde_json::json;

use crate::http::browser::run_in_browser;
use crate::support::http::server::TestServer;

#[test]
fn api_reference_works_offline_and_sends_requests() {
    let server = TestServer::start();
    let page = run_in_browser(&server, "docs_page.mjs");
    assert_eq!(page["errors"], json!([]));
    assert_eq!(page["external_requests"], json!([]));
    assert!(page["solved"].as_str().unwrap().contains(r#""reason": "converged""#), "{page}");
}
