//! Tests that check simulations with a browser, Node.js or real links.

mod html_report;
pub(crate) mod latencies;
mod real_links;
mod ui;
