//! The text form of the report of `weir solve`.

use std::fmt::Write;
use std::time::Duration;

use owo_colors::{AnsiColors, OwoColorize, Stream};
use weir_protocol::values::printable::printable;
use weir_solver::advanced::Decimal;

use super::{BOrigin, BoundReport, Potential, Report, Seconds};
use crate::cli::text::{format_count, format_duration, table};

const LABEL_WIDTH: usize = 17;

/// Maximum number of resistor network nodes whose potentials `weir solve` prints in its text
/// report.
const MAX_PRINTED_NODES: usize = 40;

/// Maximum number of groups of unknowns, left undetermined by a singular matrix, that `weir solve`
/// describes in its text report.
const MAX_PRINTED_COMPONENTS: usize = 5;

impl Report {
    /// Renders the text output of `weir solve`: the system, the method and why it was chosen, and
    /// the result. Has no trailing newline, and colors only if `stream` shows them.
    pub(crate) fn to_text(&self, stream: Stream) -> String {
        let mut text = String::new();
        let mut line = |label: &str, value: &str| {
            writeln!(text, "{label:<LABEL_WIDTH$}{}", printable(value))
                .expect("writing to a string cannot fail");
        };

        line("matrix", &self.matrix);
        let size = format!(
            "{} unknowns, {} nonzeros",
            format_count(self.unknowns),
            format_count(self.nonzeros)
        );
        line("", &format!("{size}, {}", self.properties.join(", ")));
        if let Some(columns) = &self.columns {
            line("columns", columns);
        }
        line("right-hand side", &self.b_line());

        line("method", &self.method_line());
        for reason in &self.reasons {
            line("", reason);
        }
        for preparation in &self.preparations {
            line("setup", preparation);
        }
        for change in &self.changes {
            line("switched", change);
        }
        line(&self.verdict(stream), &self.result_line());
        if let Some(hint) = &self.hint {
            line("hint", hint);
        }

        let described = self.undetermined.iter().zip(&self.undetermined_descriptions);
        let balanced = described.filter(|(part, _)| part.is_balanced());
        for (_, (part, hint)) in balanced.clone().take(MAX_PRINTED_COMPONENTS) {
            line("not unique", part);
            line("", &format!("for a unique solution, {hint}"));
        }
        let components = balanced.count() + self.undetermined_omitted;
        let remaining = components.saturating_sub(MAX_PRINTED_COMPONENTS);
        if remaining > 0 {
            line("", &format!("more undetermined components: {remaining}"));
        }

        if let Some(BoundReport { kind, absolute: Some(absolute), .. }) = &self.error_bound {
            let bound = format!("at most {absolute:.2e} in every entry of x ({kind})");
            line("error bound", &bound);
        }
        if let Some(accuracy_warning) = &self.accuracy_warning {
            line("accuracy", accuracy_warning);
        }
        if let Some(seconds) = &self.seconds {
            line("time", &seconds.to_line());
        }
        if let Some(output) = &self.output {
            line("solution", output);
        }
        if !self.potentials.is_empty() {
            text += &format!("\n{}\n", self.potentials_table());
        }

        text.truncate(text.trim_end().len());
        text
    }

    fn potentials_table(&self) -> String {
        let mut table = table(["node", "potential"]);
        for Potential { node, potential } in self.potentials.iter().take(MAX_PRINTED_NODES) {
            table.add_row([node.clone(), Decimal(*potential).to_string()]);
        }
        match self.potentials.len().saturating_sub(MAX_PRINTED_NODES) {
            0 => table.to_string(),
            remaining => {
                format!(
                    "{table}\nand {} more; use -o x.csv to write all nodes",
                    format_count(remaining)
                )
            }
        }
    }

    /// Returns a green `converged` or a red `NOT CONVERGED` label. It is padded first, because
    /// color codes would count toward the width.
    fn verdict(&self, stream: Stream) -> String {
        let (verdict, color) = if self.converged {
            ("converged", AnsiColors::Green)
        } else {
            ("NOT CONVERGED", AnsiColors::Red)
        };
        let padded = format!("{verdict:<LABEL_WIDTH$}");
        padded.if_supports_color(stream, |text| text.color(color)).to_string()
    }

    fn b_line(&self) -> String {
        match (self.b_source, &self.b) {
            (BOrigin::Sibling, Some(path)) => format!("{path} (found next to the matrix)"),
            (BOrigin::Embedded, _) => "read from the matrix file".to_owned(),
            (BOrigin::Injections, _) => "currents from --inject".to_owned(),
            (_, Some(path)) => path.clone(),
            (_, None) => {
                "all ones (no right-hand side was given or found next to the matrix)".to_owned()
            }
        }
    }

    fn method_line(&self) -> String {
        let preconditioner = match self.preconditioner {
            None | Some("none") => String::new(),
            Some(name) => format!(" with preconditioner {name}"),
        };
        let chosen = if self.method == self.method_requested {
            String::new()
        } else {
            format!(" (chosen by {})", self.method_requested)
        };
        format!("{}{preconditioner}{chosen}", self.method)
    }

    fn result_line(&self) -> String {
        let Some(relative_residual) = self.relative_residual else {
            return self.detail.clone();
        };
        let iterations = match self.iterations {
            1 => "1 iteration".to_owned(),
            count => format!("{} iterations", format_count(count as usize)),
        };
        let state = format!(
            "{iterations}, relative residual {relative_residual:.2e} (tolerance {:e})",
            self.tolerance
        );
        if !self.converged {
            format!("{}; {state}", self.detail)
        } else if self.rounding_limited {
            format!("{state}; this is the rounding floor of double precision")
        } else {
            state
        }
    }
}

impl Seconds {
    fn to_line(&self) -> String {
        let part = |name: &str, value: f64| {
            format!("{name} {}", format_duration(Duration::from_secs_f64(value)))
        };
        [
            part("read", self.read),
            part("analyze", self.analyze),
            part("setup", self.setup),
            part("iterate", self.iterate),
            part("total", self.total),
        ]
        .join(" · ")
    }
}
