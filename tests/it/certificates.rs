//! The verifier accepts a validly signed certificate only if its `x` solves the caller's system.

use std::sync::Arc;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::values::keys::SigningKey;
use weir_protocol::verification::certificate::{
    Certificate, Statement, ValidatorSignature, VoteKind, matrix_digest, vector_digest,
};
use weir_protocol::verification::validators::{ValidatorInfo, ValidatorSet};
use weir_protocol::verification::verifier::{CertificateError, Expected, Requirements, verify};
use weir_solver::CsrMatrix;

/// A validator that signs statements about `2 x = 200`.
struct Signer {
    key: SigningKey,
    validators: ValidatorSet,
    matrix: CsrMatrix,
}

fn scalar(value: f64) -> CsrMatrix {
    CsrMatrix::new((1, 1), vec![0, 1], vec![0], vec![value])
}

impl Signer {
    fn new() -> Self {
        let key = SigningKey::from_secret([7; 32]);
        let validator = ValidatorInfo { name: "node".into(), public_key: key.verifying_key() };
        Self { key, validators: ValidatorSet::new(vec![validator]).unwrap(), matrix: scalar(2.0) }
    }

    fn certify(&self, x: f64, relative_residual_bound: f64) -> Certificate {
        self.certify_system(&[200.0], &[x], relative_residual_bound)
    }

    fn certify_system(&self, b: &[f64], x: &[f64], relative_residual_bound: f64) -> Certificate {
        let b_norm = b.iter().map(|value| value * value).sum::<f64>().sqrt();
        let statement = Statement {
            validators_digest: self.validators.digest(),
            session_id: SessionId::from_random_bits(1),
            system_version: SystemVersion(0),
            matrix_digest: matrix_digest(&self.matrix),
            vector_digest: vector_digest(b),
            solution_digest: vector_digest(x),
            unknowns: x.len() as u64,
            residual_norm_bound: b_norm * relative_residual_bound,
            relative_residual_bound,
            nonce: String::new(),
        };
        let signature = self.key.sign(&statement.signed_bytes(VoteKind::Confirmed));
        let signatures = vec![ValidatorSignature { validator: "node".into(), signature }];
        Certificate { statement, signatures, x: Some(Arc::new(x.to_vec())) }
    }

    fn requirements(&self) -> Requirements<'_> {
        Requirements {
            validators: &self.validators,
            matrix: Expected::Equal(&self.matrix),
            b: Expected::Equal(&[200.0]),
            x: None,
            tolerance: None,
            nonce: None,
        }
    }
}

#[test]
fn residual_above_the_tolerance_is_rejected() {
    let signer = Signer::new();
    let check = |x, bound, tolerance| {
        verify(&signer.certify(x, bound), Requirements { tolerance, ..signer.requirements() })
    };
    assert_eq!(check(100.0, 1e-8, None), Ok(()));
    assert_eq!(check(52.9, 0.48, Some(0.5)), Ok(()));
    for (bound, tolerance) in [(0.48, None), (1.1e-8, None), (0.48, Some(f64::NAN))] {
        let verdict = check(52.9, bound, tolerance);
        assert!(matches!(verdict, Err(CertificateError::AboveTolerance { .. })), "{verdict:?}");
    }
    assert!(matches!(check(52.9, 1e-9, None), Err(CertificateError::FalseBound(_))));
}

#[test]
fn penalty_row_does_not_hide_the_residual_of_another_row() {
    let matrix = CsrMatrix::new((2, 2), vec![0, 1, 2], vec![0, 1], vec![1e12, 2.0]);
    let signer = Signer { matrix, ..Signer::new() };
    let b = [1e12, 200.0];
    let required = Requirements { b: Expected::Equal(&b), ..signer.requirements() };
    let check = |x: [f64; 2]| verify(&signer.certify_system(&b, &x, 1e-9), required);

    assert_eq!(check([1.0, 100.000_000_1]), Ok(()));
    let verdict = check([1.0, 0.5]);
    assert!(
        matches!(verdict, Err(CertificateError::RowAboveTolerance { row: 1, .. })),
        "{verdict:?}"
    );
}

#[test]
fn another_system_is_rejected_unless_the_comparison_is_waived() {
    let signer = Signer::new();
    let certificate = signer.certify(100.0, 1e-9);
    let own = signer.requirements();
    let other_matrix = scalar(3.0);
    for required in [
        Requirements { matrix: Expected::Equal(&other_matrix), ..own },
        Requirements { b: Expected::Equal(&[201.0]), ..own },
        Requirements { x: Some(&[99.0]), ..own },
    ] {
        let verdict = verify(&certificate, required);
        assert!(matches!(verdict, Err(CertificateError::OtherDigest { .. })), "{verdict:?}");
    }
    let waived = Requirements { matrix: Expected::Any, b: Expected::Any, ..own };
    assert_eq!(verify(&certificate, waived), Ok(()));
}

#[test]
fn certificate_without_x_needs_the_solution_of_the_caller() {
    let signer = Signer::new();
    let certificate = Certificate { x: None, ..signer.certify(100.0, 1e-9) };
    let required = signer.requirements();
    assert_eq!(verify(&certificate, required), Err(CertificateError::NoSolution));
    assert_eq!(verify(&certificate, Requirements { x: Some(&[100.0]), ..required }), Ok(()));
}
