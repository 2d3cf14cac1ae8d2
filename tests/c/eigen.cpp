// Compares the adapters with Eigen's own solvers.
#include <Eigen/SparseCholesky>
#include <Eigen/SparseLU>
#include <vector>
#include <weir/eigen.hpp>

#include "check.h"

// Returns a nonsymmetric mesh whose triangles each define a positive definite matrix. It is not compressed.
template <class Matrix>
Matrix mesh(int side) {
  using Scalar = typename Matrix::Scalar;
  Matrix A(side * side, side * side);
  for (int node = 0; node < A.rows(); node++) {
    A.insert(node, node) = Scalar(7) + Eigen::Matrix<Scalar, 1, 1>::Random()(0) / Scalar(4);
    for (int other : {node - side, node - 1, node + 1, node + side}) {
      if (other >= 0 && other < A.rows()) A.insert(node, other) = Eigen::Matrix<Scalar, 1, 1>::Random()(0);
    }
  }
  return A;
}

template <class Own, class Other>
void compare(double tolerance) {
  using Matrix = typename Own::MatrixType;
  using Scalar = typename Matrix::Scalar;
  using Dense = Eigen::Matrix<Scalar, Eigen::Dynamic, Eigen::Dynamic>;
  const auto precision = typename Matrix::RealScalar(tolerance);
  Own own;
  own.analyzePattern(mesh<Matrix>(4));
  // New values, and then another pattern.
  for (int side : {4, 4, 20}) {
    const Matrix A = mesh<Matrix>(side);
    typename Other::MatrixType compressed = A;
    compressed.makeCompressed();
    Other other(compressed);
    own.factorize(A);
    const Dense B = Dense::Random(A.rows(), 3);
    const Dense X = other.solve(B);
    CHECK(Dense(own.solve(B)).isApprox(X, precision));
    CHECK(Dense(own.solve(B.col(1))).isApprox(X.col(1), precision));
    const Eigen::SparseMatrix<Scalar> sparse_b = B.sparseView();
    const Eigen::SparseMatrix<Scalar> sparse_x = own.solve(sparse_b);
    CHECK(Dense(sparse_x).isApprox(X, precision));
    CHECK(side > 4 || std::abs(own.determinant() / other.determinant() - Scalar(1)) < precision);
    CHECK(own.info() == Eigen::Success);
  }
}

void failures_are_reported_and_give_nan() {
  using Matrix = Eigen::SparseMatrix<double>;
  const Matrix A = mesh<Matrix>(3);
  const Eigen::VectorXd b = Eigen::VectorXd::Ones(9);
  weir::SparseLLT<Matrix> solver(-A);
  CHECK(Eigen::VectorXd(solver.solve(b)).hasNaN() && solver.info() == Eigen::NumericalIssue);
  CHECK(solver.lastErrorMessage().find("positive definite") != std::string::npos);
  solver.factorize(A);
  CHECK(!Eigen::VectorXd(solver.solve(b)).hasNaN() && solver.info() == Eigen::Success);
  CHECK(Eigen::VectorXd(solver.solve(b * std::nan(""))).hasNaN() && solver.info() == Eigen::InvalidInput);
  const Eigen::VectorXcd complex_x = solver.solve(std::complex<double>(1, 2) * b);
  CHECK(complex_x.imag().isApprox(2 * Eigen::VectorXd(solver.solve(b))) && solver.info() == Eigen::Success);
  solver.factorize(A * std::nan(""));
  CHECK(Eigen::VectorXd(solver.solve(b)).hasNaN() && solver.info() == Eigen::InvalidInput);
  CHECK(weir::SparseLU<Matrix>(Matrix(2, 3)).info() == Eigen::InvalidInput);
  CHECK(weir::SparseLU<Matrix>(0 * A).info() == Eigen::NumericalIssue);
  CHECK(weir::SparseLDLT<Matrix>(-A).info() == Eigen::Success);
}

int main() {
  using Real = Eigen::SparseMatrix<double>;
  using Complex = Eigen::SparseMatrix<std::complex<double>>;
  using WideRows = Eigen::SparseMatrix<float, Eigen::RowMajor, int64_t>;
  compare<weir::SparseLU<Real, Eigen::COLAMDOrdering<int>>, Eigen::SparseLU<Real>>(1e-12);
  compare<weir::SparseLLT<Real>, Eigen::SimplicialLLT<Real>>(1e-12);
  compare<weir::SparseLDLT<Complex, Eigen::Upper>, Eigen::SimplicialLDLT<Complex, Eigen::Upper>>(1e-12);
  compare<weir::SparseLDLT<WideRows>, Eigen::SimplicialLDLT<WideRows>>(1e-5);
  failures_are_reported_and_give_nan();
}
