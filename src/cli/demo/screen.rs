//! The demo's output: colored with an animated plot on a terminal, and plain text in a pipe.

use std::io::IsTerminal;
use std::time::Duration;

use owo_colors::{OwoColorize, Stream};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

use crate::cli::demo::plot::ResidualPlot;
use crate::cli::output::Stdout;

const REDRAW_INTERVAL: Duration = Duration::from_millis(50);

/// Writes the demo's output and counts passed and failed checks.
pub struct Screen {
    clock: Clock,
    is_terminal: bool,
    last_drawn: Option<Moment>,
    passed: u32,
    failed: u32,
}

impl Screen {
    pub fn new(clock: &Clock) -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        Self { clock: clock.clone(), is_terminal, last_drawn: None, passed: 0, failed: 0 }
    }

    pub fn title(&self, text: &str) {
        outln!("\n{}", text.if_supports_color(Stream::Stdout, |text| text.bold()));
    }

    /// Prints `text` after a fixed-width label.
    pub fn line(&self, label: &str, text: &str) {
        let label = format!("{label:<9}");
        outln!("  {} {text}", label.if_supports_color(Stream::Stdout, |label| label.dimmed()));
    }

    /// Prints whether one of the demo's checks of a server response passed or failed, and counts it
    /// for the final tally.
    pub fn check(&mut self, passed: bool, description: &str) {
        if passed {
            self.passed += 1;
            outln!(
                "  {} {description}",
                "✓".if_supports_color(Stream::Stdout, |mark| mark.green())
            );
        } else {
            self.failed += 1;
            outln!("  {} {description}", "✗".if_supports_color(Stream::Stdout, |mark| mark.red()));
        }
    }

    /// Returns the numbers of passed and failed checks.
    pub fn tally(&self) -> (u32, u32) {
        (self.passed, self.failed)
    }

    /// Redraws the plot of the residual in place, at most 20 times per second. Does nothing unless
    /// standard output is a terminal.
    pub fn draw_live(&mut self, plot: &ResidualPlot) {
        let now = self.clock.now();
        let due = self.last_drawn.is_none_or(|last_drawn| now.since(last_drawn) >= REDRAW_INTERVAL);
        if self.is_terminal && due {
            self.redraw(plot);
            self.last_drawn = Some(now);
        }
    }

    /// Draws the plot of the residual once the solve has ended, even if standard output is not a
    /// terminal.
    pub fn draw_final(&mut self, plot: &ResidualPlot) {
        self.redraw(plot);
        self.last_drawn = None;
    }

    fn redraw(&self, plot: &ResidualPlot) {
        let mut text = String::new();
        if self.last_drawn.is_some() {
            text.push_str(&format!("\x1b[{}A\x1b[J", ResidualPlot::LINES));
        }
        for line in plot.render() {
            let line = line.if_supports_color(Stream::Stdout, |line| line.cyan()).to_string();
            text.push_str(&format!("  {line}\n"));
        }
        Stdout::print(text.as_bytes());
    }
}
