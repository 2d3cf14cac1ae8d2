//! Plots the sparsity pattern of a matrix as a grid of cells, shaded by their number of nonzeros.
//! The PNG has only the cells. The SVG embeds that PNG and adds a title, axes and a legend.

mod canvas;

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use canvas::{Canvas, Color};
use weir_layout::sparsity::DensityGrid;

use crate::cli::text::format_count;

/// Maximum side length, in pixels, of the square image of a matrix's sparsity pattern.
const MAX_PIXELS: usize = 800;
/// Maximum side length of one cell, in pixels.
const MAX_CELL_PIXELS: usize = 96;
/// Distance between two axis ticks, in pixels.
const TICK_SPACING: usize = 90;

const MARGIN_LEFT: usize = 120;
const MARGIN_TOP: usize = 96;
const MARGIN_RIGHT: usize = 36;
const MARGIN_BOTTOM: usize = 76;
const MIN_SIDE: usize = 480;

const BACKGROUND: Color = [0xff, 0xff, 0xff];
const FOREGROUND: Color = [0x1f, 0x29, 0x37];
const MUTED: Color = [0x6b, 0x72, 0x80];
/// The light end of the color scale, for cells with the fewest nonzeros. The fullest cell is
/// `DARK`.
const LIGHT: Color = [0x4f, 0x95, 0xdb];
const DARK: Color = [0x0b, 0x1f, 0x4b];

/// Returns the maximum number of cells per side for a matrix with `entries` nonzeros. With few
/// nonzeros, a cell is at least 2 × 2 pixels, because isolated pixels are hard to see.
pub(crate) fn max_cells(entries: usize) -> usize {
    if entries < MAX_PIXELS * MAX_PIXELS / 8 { MAX_PIXELS / 2 } else { MAX_PIXELS }
}

/// A sparsity pattern with its title, axes and legend.
pub(crate) struct SparsityPlot<'a> {
    grid: &'a DensityGrid,
    name: &'a str,
    /// Side length, in pixels, of one cell of the sparsity plot. A cell covers a square block of
    /// the matrix.
    scale: usize,
}

impl<'a> SparsityPlot<'a> {
    /// Creates a sparsity plot with the title `name` from `grid`, which counts the nonzeros in each
    /// block of the matrix.
    pub(crate) fn new(grid: &'a DensityGrid, name: &'a str) -> Self {
        Self { grid, name, scale: (MAX_PIXELS / grid.cells).clamp(1, MAX_CELL_PIXELS) }
    }

    /// Returns the side length, in pixels, of the image of the sparsity pattern without its labels.
    fn side(&self) -> usize {
        self.scale * self.grid.cells
    }

    fn width(&self) -> usize {
        MARGIN_LEFT + self.side().max(MIN_SIDE) + MARGIN_RIGHT
    }

    fn height(&self) -> usize {
        MARGIN_TOP + self.side() + MARGIN_BOTTOM
    }

    fn caption(&self) -> String {
        let order = self.grid.order;
        let entries = self.grid.entries;
        let percent = 100.0 * entries as f64 / (order as f64).powi(2);
        let percent =
            if percent >= 0.01 { format!("{percent:.2}") } else { format!("{percent:.1e}") };
        format!("n = {}   {} nonzeros   {percent} %", format_count(order), format_count(entries))
    }

    /// Returns the labels for the two ends of the color bar, or `None` if no cell has more than one
    /// nonzero.
    fn legend(&self) -> Option<(&'static str, String)> {
        match self.grid.max_count() {
            0 | 1 => None,
            max => Some(("1", format!("{} nonzeros per cell", format_count(max as usize)))),
        }
    }

    /// Returns the matrix index and pixel offset of each axis tick. Ticks are round numbers, about
    /// [`TICK_SPACING`] or more apart.
    fn ticks(&self) -> Vec<(usize, usize)> {
        let order = self.grid.order;
        let max_ticks = (self.side() / TICK_SPACING).max(1);
        let min_step = order.div_ceil(max_ticks).max(1);
        let decade = 10usize.pow(min_step.ilog10());
        let step =
            [1, 2, 5, 10].map(|factor| factor * decade).into_iter().find(|step| *step >= min_step);
        let step = step.unwrap_or(min_step);
        (0..order).step_by(step).map(|index| (index, index * self.side() / order)).collect()
    }

    fn color(&self, shade: f64) -> Color {
        std::array::from_fn(|channel| {
            let light = f64::from(LIGHT[channel]);
            let dark = f64::from(DARK[channel]);
            (light + (dark - light) * shade).round() as u8
        })
    }

    /// Draws the sparsity pattern, without labels: one square per block of the matrix, shaded by
    /// its number of nonzeros.
    fn pattern(&self) -> Canvas {
        let max_count = self.grid.max_count();
        let mut canvas = Canvas::new(self.side(), self.side(), BACKGROUND);
        for (index, &count) in self.grid.counts.iter().enumerate() {
            if let Some(shade) = self.grid.shade(count, max_count) {
                let x = index % self.grid.cells * self.scale;
                let y = index / self.grid.cells * self.scale;
                canvas.fill(x, y, self.scale, self.scale, self.color(shade));
            }
        }
        canvas
    }

    /// Encodes the matrix's sparsity pattern, without labels, as a PNG image.
    pub(crate) fn to_png(&self) -> Vec<u8> {
        self.pattern().to_png()
    }

    /// Renders the matrix's sparsity pattern with its title, axes and legend as SVG.
    pub(crate) fn to_svg(&self) -> String {
        let width = self.width();
        let height = self.height();
        let side = self.side();
        let mut svg = String::new();
        // Writing into a String cannot fail.
        let _ = writeln!(
            svg,
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             viewBox=\"0 0 {width} {height}\" font-family=\"system-ui, sans-serif\" \
             font-size=\"12\" fill=\"{}\">\n\
             <rect width=\"100%\" height=\"100%\" fill=\"{}\"/>",
            hex(FOREGROUND),
            hex(BACKGROUND)
        );
        let _ = writeln!(
            svg,
            "<text x=\"{MARGIN_LEFT}\" y=\"34\" font-size=\"18\" font-weight=\"600\">{}</text>\n\
             <text x=\"{MARGIN_LEFT}\" y=\"58\" font-size=\"15\" fill=\"{}\" \
             xml:space=\"preserve\">{}</text>",
            escape_xml(self.name),
            hex(MUTED),
            self.caption()
        );

        let _ = writeln!(
            svg,
            "<image x=\"{MARGIN_LEFT}\" y=\"{MARGIN_TOP}\" width=\"{side}\" height=\"{side}\" \
             style=\"image-rendering:pixelated\" href=\"data:image/png;base64,{}\"/>\n\
             <rect x=\"{MARGIN_LEFT}\" y=\"{MARGIN_TOP}\" width=\"{side}\" height=\"{side}\" \
             fill=\"none\" stroke=\"{}\"/>",
            BASE64_STANDARD.encode(self.to_png()),
            hex(MUTED)
        );

        self.write_ticks(&mut svg);
        self.write_legend(&mut svg);
        svg += "</svg>\n";
        svg
    }

    fn write_ticks(&self, svg: &mut String) {
        for (index, offset) in self.ticks() {
            let x = MARGIN_LEFT + offset;
            let y = MARGIN_TOP + offset;
            let label = format_count(index);
            let _ = writeln!(
                svg,
                "<path d=\"M{x} {}v-6M{} {y}h-6\" stroke=\"{}\"/>\
                 <text x=\"{x}\" y=\"{}\" text-anchor=\"middle\">{label}</text>\
                 <text x=\"{}\" y=\"{}\" text-anchor=\"end\">{label}</text>",
                MARGIN_TOP - 1,
                MARGIN_LEFT - 1,
                hex(MUTED),
                MARGIN_TOP - 10,
                MARGIN_LEFT - 11,
                y + 4
            );
        }
    }

    fn write_legend(&self, svg: &mut String) {
        let y = MARGIN_TOP + self.side() + 30;
        if let Some((low, high)) = self.legend() {
            let _ = writeln!(
                svg,
                "<linearGradient id=\"shade\">\
                 <stop stop-color=\"{}\"/>\
                 <stop offset=\"1\" stop-color=\"{}\"/></linearGradient>\n\
                 <g fill=\"{}\">\
                 <text x=\"{MARGIN_LEFT}\" y=\"{}\" font-size=\"14\">{low}</text>\
                 <rect x=\"{}\" y=\"{y}\" width=\"{LEGEND_WIDTH}\" height=\"14\" \
                 fill=\"url(#shade)\"/>\
                 <text x=\"{}\" y=\"{}\" font-size=\"14\">{high}</text></g>",
                hex(LIGHT),
                hex(DARK),
                hex(MUTED),
                y + 12,
                MARGIN_LEFT + 24,
                MARGIN_LEFT + 24 + LEGEND_WIDTH + 12,
                y + 12
            );
        }
    }
}

/// Width of the color bar in pixels.
const LEGEND_WIDTH: usize = 120;

fn hex([red, green, blue]: Color) -> String {
    format!("#{red:02x}{green:02x}{blue:02x}")
}

fn escape_xml(text: &str) -> String {
    let visible: String = text.chars().filter(|c| !c.is_control()).collect();
    visible.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use weir_solver::gallery::poisson_2d;

    use super::*;

    #[test]
    fn ticks_are_round_and_in_range() {
        let grid = DensityGrid::new(&poisson_2d(97, 1).unwrap(), 400);
        let ticks = SparsityPlot::new(&grid, "poisson").ticks();
        let indices: Vec<usize> = ticks.iter().map(|tick| tick.0).collect();
        assert_eq!(indices, [0, 2000, 4000, 6000, 8000]);
        assert!(ticks.iter().all(|(_, pixel)| *pixel < 800));
    }

    #[test]
    fn svg_and_png_show_every_entry() {
        let system = poisson_2d(3, 1).unwrap();
        let grid = DensityGrid::new(&system, 400);
        let plot = SparsityPlot::new(&grid, "a<b");
        let svg = plot.to_svg();
        assert!(svg.contains("a&lt;b"));
        assert!(svg.contains("n = 9   33 nonzeros   40.74 %"));
        let mut png = png::Decoder::new(std::io::Cursor::new(plot.to_png())).read_info().unwrap();
        let mut pixels = vec![0; png.output_buffer_size().unwrap()];
        png.next_frame(&mut pixels).unwrap();
        let dark = pixels.chunks(3).filter(|pixel| *pixel == plot.color(1.0)).count();
        assert_eq!(dark, 33 * plot.scale * plot.scale);
    }

    #[test]
    fn one_by_one_matrix_renders() {
        let grid = DensityGrid::new(&poisson_2d(1, 1).unwrap(), 400);
        let plot = SparsityPlot::new(&grid, "one");
        assert_eq!(plot.ticks(), [(0, 0)]);
        assert!(!plot.to_png().is_empty());
    }
}
