//! Sparse systems in CSR form: assembly, vector kernels, residuals and the convergence criterion.

pub(crate) mod assembly;
pub(crate) mod convergence;
pub(crate) mod csr;
pub(crate) mod floating;
pub(crate) mod huge_pages;
pub(crate) mod input;
pub(crate) mod iterate;
pub(crate) mod kernel;
pub(crate) mod parallel;
pub(crate) mod pattern;
pub(crate) mod random;
pub(crate) mod real_form;
pub(crate) mod residual;
pub(crate) mod row_order;
pub(crate) mod scatter;
pub(crate) mod size;
pub(crate) mod stencils;
pub(crate) mod view;
