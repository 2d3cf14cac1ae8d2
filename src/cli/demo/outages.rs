//! The demo's second step, which screens all outages, and then applies the worst one as a check.

use serde::Deserialize;
use serde_json::json;
use weir_runtime::clock::Clock;

use crate::cli::demo::DemoError;
use crate::cli::demo::grid::{LiveGrid, TOLERANCE};
use crate::cli::demo::screen::Screen;
use crate::cli::text::{format_count, format_duration};

/// Largest accepted difference between a predicted flow and the actual one, in MW.
const FLOW_TOLERANCE: f64 = 1e-3;

/// A line of the response. A case that has failed is a parse error, and stops the demo.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line {
    WhatIfStarted {},
    Case(Outage),
    WhatIfEnded {},
}

#[derive(Deserialize)]
struct Outage {
    name: String,
    #[serde(default, rename = "values")]
    overloads: Vec<Overload>,
}

#[derive(Deserialize)]
struct Overload {
    name: String,
    value: f64,
    loading: f64,
}

pub(crate) async fn show(
    live: &mut LiveGrid,
    clock: &Clock,
    screen: &mut Screen,
) -> Result<(), DemoError> {
    screen.title("Screen the outage of every line, without applying it");
    let started = clock.now();
    let outages = screen_outages(live).await?;
    let harmful = outages.iter().filter(|outage| !outage.overloads.is_empty());
    let text = format!(
        "{} outages in {}; {} cause or worsen an overload",
        format_count(outages.len()),
        format_duration(clock.now().since(started)),
        format_count(harmful.count())
    );
    screen.line("screened", &text);

    let (outage, overload) =
        worst(&outages).ok_or_else(|| DemoError::server("it found no overload"))?;
    let text = format!(
        "without {}, {} would carry {:.1} MW, {:.0}% of its limit",
        outage.name,
        overload.name,
        overload.value.abs(),
        100.0 * overload.loading
    );
    screen.line("worst case", &text);

    live.scale_line(live.grid().line_named(&outage.name)?, 0.0).await?;
    let x = live.solution().await?.x;
    let grid = live.grid();
    let flow = grid.flow(grid.line_named(&overload.name)?, &x);
    screen.check(
        outages.len() == grid.lines()
            && grid.relative_residual(&x) <= TOLERANCE
            && (flow - overload.value).abs() <= FLOW_TOLERANCE,
        &format!(
            "after switching {} off, {} carries {:.1} MW",
            outage.name,
            overload.name,
            flow.abs()
        ),
    );
    Ok(())
}

async fn screen_outages(live: &LiveGrid) -> Result<Vec<Outage>, DemoError> {
    let query = json!({"cases": "each_edge"});
    let mut response = live.client().post(&live.path("what-if"), &query).await?;
    let mut outages = vec![];
    loop {
        match response.line().await? {
            Line::WhatIfStarted {} => {}
            Line::Case(outage) => outages.push(outage),
            Line::WhatIfEnded {} => return Ok(outages),
        }
    }
}

fn worst(outages: &[Outage]) -> Option<(&Outage, &Overload)> {
    outages
        .iter()
        .flat_map(|outage| outage.overloads.iter().map(move |overload| (outage, overload)))
        .max_by(|(_, first), (_, second)| first.loading.total_cmp(&second.loading))
}
