//! Compares the matrix-vector product with `sprs`, with memory bandwidth, and with the cost of the
//! matrix analysis.

use weir_solver::advanced::analysis::Analysis;

use crate::harness::systems::System;
use crate::harness::{Contender, interleave, print_comparison};

pub(crate) fn run(name: System) {
    let system = name.build();
    let n = system.order();
    let x: Vec<f64> = (0..n).map(|i| 1.0 + i as f64 / n as f64).collect();
    let (mut y, mut y_sprs) = (vec![0.0; n], vec![0.0; n]);
    // A CSR product moves 12 bytes per entry and 28 per row, and the triad moves 32 per element. A
    // store counts twice, because it reads the cache line first.
    let length = (12 * system.nonzeros() + 28 * n) / 32;
    let [mut a, b, c] = [0.0, 1.0, 2.0].map(|value| vec![value; length]);
    let contenders = vec![
        Contender::cpu("weir product", || system.rows().product(&x, &mut y)),
        Contender::cpu("sprs product", || {
            y_sprs.fill(0.0);
            sprs::prod::mul_acc_mat_vec_csr(system.matrix().view(), &x[..], &mut y_sprs[..]);
        }),
        Contender::cpu("STREAM triad over the same number of bytes", || {
            a.iter_mut().zip(&b).zip(&c).for_each(|((a, b), c)| *a = b + 3.0 * c);
            std::hint::black_box(&a);
        }),
        Contender::cpu("analysis", || Analysis::new(&system)),
    ];
    print_comparison(&format!("system {name}: kernels"), &interleave(25, contenders));
    let agree = |(ours, sprs): (&f64, &f64)| (ours - sprs).abs() <= 1e-9 * sprs.abs().max(1.0);
    assert!(y.iter().zip(&y_sprs).all(agree), "the products differ");
}
