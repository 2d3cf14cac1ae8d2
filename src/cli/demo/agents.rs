//! The demo's first step, in which agents report a load, and a false report is outvoted.

use crate::cli::demo::DemoError;
use crate::cli::demo::grid::LiveGrid;
use crate::cli::demo::screen::Screen;

/// The readings of five meters, in MW. The second is false.
const READINGS: [f64; 5] = [120.3, 9_999.0, 119.8, 120.1, 119.9];
const MEDIAN: f64 = 120.1;
const BUS: usize = 0;
const MAX_ERROR_MW: f64 = 1e-3;

pub(crate) async fn show(live: &mut LiveGrid, screen: &mut Screen) -> Result<(), DemoError> {
    screen.title("Five agents report the load of a bus, and one of them is faulty");
    for (index, load) in READINGS.iter().enumerate() {
        live.report(&format!("meter-{index}"), BUS, -load).await?;
    }
    let readings = READINGS.map(|load| format!("{load:.1}"));
    screen.line("reports", &format!("{} MW", readings.join(", ")));

    live.expect_injection(BUS, -MEDIAN);
    let supplied = -live.grid().outflow(BUS, &live.solution().await?.x);
    screen.check(
        (supplied - MEDIAN).abs() < MAX_ERROR_MW,
        &format!("it is outvoted: in the solution, the lines supply the median, {supplied:.1} MW"),
    );
    Ok(())
}
