//! The demo's output, which is colored on a terminal.

use owo_colors::{OwoColorize, Stream};

/// Writes the demo's output, and remembers whether a check has failed.
#[derive(Default)]
pub(crate) struct Screen {
    has_failed: bool,
}

impl Screen {
    pub(crate) fn title(&self, text: &str) {
        outln!("\n{}", text.if_supports_color(Stream::Stdout, |text| text.bold()));
    }

    /// Prints `text` after a fixed-width label.
    pub(crate) fn line(&self, label: &str, text: &str) {
        let label = format!("{label:<13}");
        outln!("  {} {text}", label.if_supports_color(Stream::Stdout, |label| label.dimmed()));
    }

    pub(crate) fn check(&mut self, holds: bool, claim: &str) {
        if holds {
            outln!("  {} {claim}", "✓".if_supports_color(Stream::Stdout, |mark| mark.green()));
        } else {
            self.has_failed = true;
            outln!("  {} {claim}", "✗".if_supports_color(Stream::Stdout, |mark| mark.red()));
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }
}
