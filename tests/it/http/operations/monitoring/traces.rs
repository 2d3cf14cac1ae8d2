//! Exports spans to a collector that does not respond.

use std::net::TcpListener;

use rustix::process::Signal;

use crate::support::http::monitoring::{ENDPOINT, Scrape, start, traced_post};
use crate::support::wait::eventually;

#[test]
fn unresponsive_collector_delays_no_client_and_its_queue_is_bounded() {
    const DROPPED: &str = r#"weir_telemetry_dropped_total{destination="otlp"}"#;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = start("", &[(ENDPOINT, &format!("http://{}", silent.local_addr().unwrap()))]);
    (0..5_000).for_each(|_| assert_eq!(traced_post(&server, "/none", "", "01"), 404));
    assert!(Scrape::of(server.address).sum(DROPPED) >= 5_000.0 - 4_096.0);
    drop(silent);
    eventually("all spans are dropped", || {
        (Scrape::of(server.address).sum(DROPPED) == 5_000.0).then_some(())
    });
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
}

#[test]
fn standard_variables_turn_tracing_off() {
    for variable in [("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none")] {
        let collector = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", collector.local_addr().unwrap());
        let mut server = start("", &[(ENDPOINT, &url), variable]);
        assert_eq!(traced_post(&server, "/none", "", "01"), 404);

        // A shutdown sends the remaining spans.
        server.signal(Signal::TERM);
        assert!(server.wait().unwrap().success());
        collector.set_nonblocking(true).unwrap();
        assert!(collector.accept().is_err(), "{variable:?}");
    }
}
