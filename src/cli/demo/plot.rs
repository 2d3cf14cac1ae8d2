//! A terminal plot of the residual against the iteration, drawn with braille characters of 2 × 4
//! dots.

/// A semilogarithmic plot of the relative residual `‖r‖ / ‖b‖`.
#[derive(Debug, Clone)]
pub struct ResidualPlot {
    /// Pairs of iteration and relative residual, in iteration order.
    points: Vec<(u64, f64)>,
    tolerance: f64,
}

const WIDTH: usize = 64;
const HEIGHT: usize = 9;
const DOT_COLUMNS: usize = 2 * WIDTH;
const DOT_ROWS: usize = 4 * HEIGHT;

impl ResidualPlot {
    /// Height of the residual plot in terminal lines.
    pub const LINES: usize = HEIGHT + 1;

    pub fn new(tolerance: f64) -> Self {
        Self { points: vec![], tolerance }
    }

    pub fn push(&mut self, iteration: u64, relative_residual: f64) {
        self.points.push((iteration, relative_residual));
    }

    pub fn count(&self) -> usize {
        self.points.len()
    }

    /// Renders [`ResidualPlot::LINES`] lines, with powers of ten on the left axis and the iteration
    /// count below.
    pub fn render(&self) -> Vec<String> {
        let (top, bottom) = self.decades();
        let mut dots = BrailleCanvas::default();
        self.draw(&mut dots, top, bottom);
        let mut lines: Vec<String> = (0..HEIGHT)
            .map(|line| {
                let decade = top - (top - bottom) * line as f64 / (HEIGHT - 1) as f64;
                format!("{:>6} ┤{}", format!("1e{decade:.0}"), dots.line(line))
            })
            .collect();
        let last = self.points.last().map_or(0, |point| point.0);
        lines.push(format!("{:>6} └{:─>width$} {last} iterations", "", "", width = WIDTH));
        lines
    }

    /// Returns the base-10 exponents of the top and bottom of the residual axis: integers that
    /// cover all points and the tolerance, except that the lowest value may lie slightly below the
    /// bottom.
    fn decades(&self) -> (f64, f64) {
        let logs = self.points.iter().map(|point| point.1.log10()).filter(|log| log.is_finite());
        let highest = logs.clone().fold(0.0, f64::max);
        let lowest = logs.fold(self.tolerance.log10(), f64::min);
        // A residual just below the tolerance does not add another decade.
        let bottom = (lowest + 0.25).floor().max(-320.0);
        (highest.ceil(), bottom.min(highest.ceil() - 1.0))
    }

    /// Draws the curve on an axis from `10^top` down to `10^bottom`. Connects the points with at
    /// least one dot per column, and with a vertical stroke where two points share a column.
    fn draw(&self, dots: &mut BrailleCanvas, top: f64, bottom: f64) {
        let Some(&(last, _)) = self.points.last() else { return };
        let to_column = |iteration: u64| {
            (iteration as f64 / last.max(1) as f64 * (DOT_COLUMNS - 1) as f64).round() as usize
        };
        let to_row = |relative_residual: f64| {
            let fraction = (top - relative_residual.log10()) / (top - bottom);
            // The axis labels refer to the vertical center of each character.
            let dot = 1.5 + fraction.clamp(0.0, 1.0) * (DOT_ROWS - 4) as f64;
            (dot.round() as usize).min(DOT_ROWS - 1)
        };
        let mut previous: Option<(usize, usize)> = None;
        for &(iteration, relative_residual) in &self.points {
            let (column, row) = (to_column(iteration), to_row(relative_residual));
            let (from_column, from_row) = previous.unwrap_or((column, row));
            for between in from_column..=column {
                let fraction =
                    (between - from_column) as f64 / (column - from_column).max(1) as f64;
                let interpolated = from_row as f64 + fraction * (row as f64 - from_row as f64);
                dots.set(between, interpolated.round() as usize);
            }
            for between in from_row.min(row)..=from_row.max(row) {
                if from_column == column {
                    dots.set(column, between);
                }
            }
            previous = Some((column, row));
        }
    }
}

/// A bitmap that stores the eight dots of each braille character in one byte.
struct BrailleCanvas([[u8; WIDTH]; HEIGHT]);

impl Default for BrailleCanvas {
    fn default() -> Self {
        Self([[0; WIDTH]; HEIGHT])
    }
}

impl BrailleCanvas {
    fn set(&mut self, column: usize, row: usize) {
        const BITS: [[u8; 2]; 4] = [[0x01, 0x08], [0x02, 0x10], [0x04, 0x20], [0x40, 0x80]];
        self.0[row / 4][column / 2] |= BITS[row % 4][column % 2];
    }

    fn line(&self, line: usize) -> String {
        let character = |&dots: &u8| match dots {
            0 => ' ',
            dots => char::from_u32(0x2800 + u32::from(dots))
                .expect("U+2800 to U+28FF are valid characters"),
        };
        self.0[line].iter().map(character).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the line and column of the leftmost and the rightmost plotted character.
    fn endpoints(plot: &ResidualPlot) -> Vec<(usize, usize)> {
        let lines = plot.render();
        let mut found: Vec<(usize, usize)> = lines[..HEIGHT]
            .iter()
            .enumerate()
            .flat_map(|(line, text)| {
                let characters = text.chars().skip(8).enumerate();
                characters.filter(|(_, c)| *c != ' ').map(move |(column, _)| (line, column))
            })
            .collect();
        found.sort_by_key(|&(line, column)| (column, line));
        vec![found[0], found[found.len() - 1]]
    }

    #[test]
    fn linear_convergence_spans_corner_to_corner() {
        let mut plot = ResidualPlot::new(1e-8);
        (0..=80).for_each(|iteration| plot.push(iteration, 10f64.powf(-0.1 * iteration as f64)));
        assert_eq!(endpoints(&plot), [(0, 0), (HEIGHT - 1, WIDTH - 1)]);
        let lines = plot.render();
        assert_eq!(lines.len(), ResidualPlot::LINES);
        assert!(lines[0].contains("1e0") && lines[HEIGHT - 1].contains("1e-8"));
        assert!(lines[HEIGHT].ends_with("80 iterations"));
    }

    #[test]
    fn residual_spike_and_zero_stay_in_range() {
        let mut plot = ResidualPlot::new(1e-8);
        [1.0, 500.0, 0.0]
            .into_iter()
            .zip(0..)
            .for_each(|(residual, iteration)| plot.push(iteration, residual));
        let lines = plot.render();
        assert!(lines[0].contains("1e3"), "{}", lines[0]);
    }

    #[test]
    fn empty_plot_has_axes() {
        assert_eq!(ResidualPlot::new(1e-8).render().len(), ResidualPlot::LINES);
    }
}
