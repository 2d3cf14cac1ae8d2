//! The typed arrays of a request or a reply.

use std::collections::VecDeque;

/// Arrays by type, each type in its order.
#[derive(Default)]
pub(crate) struct Arrays {
    pub text: Vec<u8>,
    pub indices: VecDeque<Vec<u32>>,
    pub floats: VecDeque<Vec<f64>>,
}

impl Arrays {
    pub(crate) fn allocate(&mut self, width: usize, len: usize) -> *mut u8 {
        match width {
            4 => self.indices.push_back_mut(vec![0; len]).as_mut_ptr().cast(),
            8 => self.floats.push_back_mut(vec![0.0; len]).as_mut_ptr().cast(),
            _ => {
                self.text = vec![0; len];
                self.text.as_mut_ptr()
            }
        }
    }

    pub(crate) fn take_indices(&mut self) -> Vec<u32> {
        self.indices.pop_front().expect("the request has its index arrays")
    }

    pub(crate) fn take_floats(&mut self) -> Vec<f64> {
        self.floats.pop_front().expect("the request has its value arrays")
    }

    /// Returns the element size, address and length of each array, with the indices first.
    pub(crate) fn describe(&self) -> Vec<[usize; 3]> {
        let indices = self.indices.iter().map(|array| [4, array.as_ptr() as usize, array.len()]);
        indices
            .chain(self.floats.iter().map(|array| [8, array.as_ptr() as usize, array.len()]))
            .collect()
    }
}
