//! Tests the files that the web pages load.

use std::path::Path;

use crate::support::http::client::get;
use crate::support::http::server::TestServer;

#[test]
fn start_page_gets_every_module_of_the_package_but_no_webassembly() {
    let server = TestServer::start();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/javascript/src");
    let mut paths = vec![root.clone()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "js") {
            let file = path.strip_prefix(&root).unwrap().display();
            let served = get(server.address, &format!("/client/{file}")).text();
            let source = std::fs::read_to_string(&path).unwrap();
            assert!(
                served == source,
                "add {file} to `CLIENT_MODULES` in src/server/http/api/pages.rs"
            );
        }
    }
    assert_eq!(get(server.address, "/client/weir.wasm").status, 404);
}
