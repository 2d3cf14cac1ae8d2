//! An RGB image that is filled with rectangles and encoded as PNG.

/// An 8-bit RGB color.
pub(crate) type Color = [u8; 3];

pub(crate) struct Canvas {
    width: usize,
    height: usize,
    pixels: Vec<Color>,
}

impl Canvas {
    pub(crate) fn new(width: usize, height: usize, color: Color) -> Self {
        Self { width, height, pixels: vec![color; width * height] }
    }

    /// Fills a rectangle, clipped to the canvas.
    pub(crate) fn fill(&mut self, x: usize, y: usize, width: usize, height: usize, color: Color) {
        let right = (x + width).min(self.width);
        for row in y..(y + height).min(self.height) {
            if x < right {
                self.pixels[row * self.width + x..row * self.width + right].fill(color);
            }
        }
    }

    /// Encodes the canvas as an 8-bit RGB PNG.
    pub(crate) fn to_png(&self) -> Vec<u8> {
        let mut bytes = vec![];
        let mut encoder = png::Encoder::new(&mut bytes, self.width as u32, self.height as u32);
        encoder.set_color(png::ColorType::Rgb);
        encoder.set_depth(png::BitDepth::Eight);
        let mut writer = encoder.write_header().expect("writing to a vector cannot fail");
        writer
            .write_image_data(self.pixels.as_flattened())
            .expect("the pixel count matches the header");
        writer.finish().expect("writing to a vector cannot fail");
        bytes
    }
}
