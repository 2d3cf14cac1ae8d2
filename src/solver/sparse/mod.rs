//! Sparse systems in CSR form: assembly, vector kernels, residuals and the convergence criterion.

pub mod assembly;
pub mod convergence;
pub mod csr;
pub mod floating;
pub mod huge_pages;
pub mod input;
pub mod iterate;
pub mod kernel;
pub mod parallel;
pub mod pattern;
pub mod random;
pub mod real_form;
pub mod residual;
pub mod row_order;
pub mod scatter;
pub mod size;
pub mod stencils;
pub mod view;
