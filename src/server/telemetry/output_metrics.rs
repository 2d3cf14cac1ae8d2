//! The outputs of one session as Prometheus gauges. Unlike the node's metrics, they are built for each request.

use prometheus::{GaugeVec, Opts, Registry, TextEncoder};
use weir_protocol::network::outputs::OutputsResponse;

/// Returns an upper bound on the memory that [`render`] takes.
pub fn memory_bytes(response: &OutputsResponse) -> u64 {
    const GAUGES_PER_OUTPUT: usize = 5;
    const BYTES_PER_GAUGE: usize = 1_536;
    // A name is in the gauge, in its gathered copy, and escaped in a text that grows by doubling.
    let bytes = response.outputs.iter().map(|output| BYTES_PER_GAUGE + 8 * output.name.len());
    (GAUGES_PER_OUTPUT * bytes.sum::<usize>()) as u64
}

/// Renders the text format. An output that is undetermined has no value.
pub fn render(response: &OutputsResponse) -> String {
    let registry = Registry::new();
    let gauges = |name: &str, help: &str, labels: &[&str]| {
        let options = Opts::new(name, help).const_label("session", response.session_id.as_str());
        let gauges = GaugeVec::new(options, labels).expect("the names are valid");
        registry.register(Box::new(gauges.clone())).expect("the names are distinct");
        gauges
    };

    let of_session =
        |name, help, value| gauges(name, help, &[]).with_label_values::<&str>(&[]).set(value);
    of_session(
        "weir_session_version",
        "The version of the system.",
        response.system_version.0 as f64,
    );
    of_session(
        "weir_session_converged",
        "1 if that version is solved.",
        f64::from(response.converged),
    );
    of_session(
        "weir_session_doubtful_inputs",
        "Inputs whose state is not good.",
        response.doubtful_inputs as f64,
    );

    let values =
        gauges("weir_output_value", "The flow on an edge, or the value of an output.", &["output"]);
    let bounds = gauges("weir_output_error_bound", "Bound on the error of the value.", &["output"]);
    let minima = gauges("weir_output_min", "The lower limit.", &["output"]);
    let maxima = gauges("weir_output_max", "The upper limit.", &["output"]);
    let states = gauges(
        "weir_output_state",
        "1 for the state of an output with a limit.",
        &["output", "state"],
    );
    for output in &response.outputs {
        let name = output.name.as_str();
        let bound = output.value.map(|_| output.error_bound);
        for (gauges, value) in [
            (&values, output.value),
            (&bounds, bound),
            (&minima, output.min),
            (&maxima, output.max),
        ] {
            if let Some(value) = value {
                gauges.with_label_values(&[name]).set(value);
            }
        }
        if output.min.or(output.max).is_some() {
            states.with_label_values(&[name, output.state.as_str()]).set(1.0);
        }
    }
    TextEncoder::new().encode_to_string(&registry.gather()).expect("gathering omits empty families")
}
