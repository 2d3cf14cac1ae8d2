//! Tests of metrics, logs, traces and `weir status`.

mod logs;
mod metrics;
mod prometheus;
mod show;
mod status;
mod traces;

use std::process::Command;

use crate::support::http::monitoring::WEIR;

#[test]
fn invalid_settings_stop_the_start_without_revealing_a_password() {
    for (variable, value, expected) in [
        ("WEIR_LOG_LEVEL", "loud", "possible values: off, error, warn, info, debug, trace"),
        ("WEIR_LOG_FORMAT", "xml", "possible values: text, json"),
        ("WEIR_ALERTMANAGER", "me:hunter2@am:9093", "--alertmanager: it must start with http://"),
        ("WEIR_ALERTMANAGER", "http://me:hunter2@am:port", "it needs a valid host and port"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318", "OTEL_EXPORTER_OTLP_ENDPOINT): it must"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "protocol `grpc` is not supported"),
    ] {
        let mut command = Command::new(WEIR);
        command.args(["serve", "--bind", "192.0.2.1:9"]);
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318").env(variable, value);
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(expected) && !stderr.contains("hunter2"), "{stderr}");
    }
}
