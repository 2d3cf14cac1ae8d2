//! An RGB image that is filled with rectangles and encoded as PNG.

/// Red, green, blue.
pub type Colour = [u8; 3];

pub struct Canvas {
    width: usize,
    height: usize,
    pixels: Vec<Colour>,
}

impl Canvas {
    pub fn blank(width: usize, height: usize, colour: Colour) -> Self {
        Self { width, height, pixels: vec![colour; width * height] }
    }

    /// Fills what of the rectangle lies on the canvas.
    pub fn fill(&mut self, x: usize, y: usize, width: usize, height: usize, colour: Colour) {
        let right = (x + width).min(self.width);
        for line in y..(y + height).min(self.height) {
            if x < right {
                self.pixels[line * self.width + x..line * self.width + right].fill(colour);
            }
        }
    }

    #[cfg(test)]
    pub fn count(&self, colour: Colour) -> usize {
        self.pixels.iter().filter(|pixel| **pixel == colour).count()
    }

    /// 8-bit RGB.
    pub fn to_png(&self) -> Vec<u8> {
        let mut bytes = vec![];
        let mut encoder = png::Encoder::new(&mut bytes, self.width as u32, self.height as u32);
        encoder.set_color(png::ColorType::Rgb);
        encoder.set_depth(png::BitDepth::Eight);
        let mut writer = encoder.write_header().expect("a vector takes all bytes");
        writer.write_image_data(self.pixels.as_flattened()).expect("the canvas has its full size");
        writer.finish().expect("a vector takes all bytes");
        bytes
    }
}
