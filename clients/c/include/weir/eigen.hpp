// weir's factorizations with the interface of Eigen's sparse solvers. It needs C++14 and Eigen 3.3 or later.
//
//   Eigen::SparseLU<Matrix>        ->  weir::SparseLU<Matrix>
//   Eigen::SimplicialLDLT<Matrix>  ->  weir::SparseLDLT<Matrix>
//   Eigen::SimplicialLLT<Matrix>   ->  weir::SparseLLT<Matrix>
//
// They compute in double precision. Threads may call the const methods of one solver concurrently.
#ifndef WEIR_EIGEN_HPP
#define WEIR_EIGEN_HPP

#include <weir.h>

#include <Eigen/SparseCore>
#include <algorithm>
#include <cmath>
#include <complex>
#include <limits>
#include <memory>
#include <mutex>
#include <string>
#include <type_traits>

namespace weir {

// The methods that the three solvers share.
template <class Derived, class Matrix>
class SparseSolver : public Eigen::SparseSolverBase<Derived> {
 public:
  using MatrixType = Matrix;
  using Scalar = typename Matrix::Scalar;
  using RealScalar = typename Matrix::RealScalar;
  using StorageIndex = typename Matrix::StorageIndex;
  enum { ColsAtCompileTime = Eigen::Dynamic, MaxColsAtCompileTime = Eigen::Dynamic };

  Eigen::Index rows() const { return matrix_.rows(); }
  Eigen::Index cols() const { return matrix_.cols(); }

  // The options of later analyses.
  weir_options& options() { return options_; }

  // Tuning hints of Eigen::SparseLU, which weir does not need.
  void isSymmetric(bool) {}
  void setPivotThreshold(const RealScalar&) {}

  // Discards the analysis. The next factorization repeats it, because it needs the values too.
  void analyzePattern(const Matrix&) {
    factor_.reset();
    is_factorized_ = false;
    record(WEIR_OK);
  }

  // Factorizes `a`, and reuses the analysis if the pattern is that of the last call.
  void factorize(const Matrix& a) {
    this->m_isInitialized = true;
    is_factorized_ = false;
    if (a.rows() != a.cols()) {
      factor_.reset();
      record(WEIR_INVALID_ARGUMENT, "expected a square matrix");
      return;
    }
    Stored next = Derived::stored(a);
    next.makeCompressed();
    const bool is_reused = factor_ && has_pattern_of(next);
    matrix_.swap(next);
    const auto* values = reinterpret_cast<const double*>(matrix_.valuePtr());
    weir_status status = WEIR_OK;
    if (is_reused) {
      status = weir_refactorize(factor_.get(), values);
    } else {
      factor_.reset();
      const uint32_t flags = (sizeof(StorageIndex) == 8 ? WEIR_INT64 : 0) | (is_complex ? WEIR_COMPLEX : 0);
      const weir_matrix description{
          rows(), matrix_.nonZeros(), matrix_.outerIndexPtr(), matrix_.innerIndexPtr(), values, flags};
      weir_factor* factor = nullptr;
      status = Derived::create(&description, &options_, &factor);
      factor_.reset(factor);
    }
    is_factorized_ = status == WEIR_OK;
    record(status);
    // Invalid values leave the earlier factor in place, which must not solve for this matrix.
    if (status == WEIR_INVALID_ARGUMENT) factor_.reset();
  }

  Derived& compute(const Matrix& a) {
    analyzePattern(a);
    factorize(a);
    return this->derived();
  }

  // The outcome of the last factorization if that has failed, and otherwise of the last call. A failed call
  // returns NaN.
  Eigen::ComputationInfo info() const {
    const std::lock_guard<std::mutex> lock(mutex_);
    if (status_ == WEIR_OK) return Eigen::Success;
    return status_ == WEIR_INVALID_ARGUMENT ? Eigen::InvalidInput : Eigen::NumericalIssue;
  }

  std::string lastErrorMessage() const {
    const std::lock_guard<std::mutex> lock(mutex_);
    return message_;
  }

  Scalar determinant() const {
    const Determinant found = log_determinant();
    return Scalar(found.sign * std::exp(found.log_abs));
  }
  RealScalar absDeterminant() const { return RealScalar(std::exp(log_determinant().log_abs)); }
  RealScalar logAbsDeterminant() const { return RealScalar(log_determinant().log_abs); }
  Scalar signDeterminant() const { return Scalar(log_determinant().sign); }

  // The handle for the other functions of weir.h, or null without a factor.
  const weir_factor* handle() const { return factor_.get(); }

  // Eigen calls this to evaluate solve().
  using Eigen::SparseSolverBase<Derived>::_solve_impl;
  template <class Rhs, class Dest>
  void _solve_impl(const Eigen::MatrixBase<Rhs>& b, Eigen::MatrixBase<Dest>& x) const {
    using Given = typename Rhs::Scalar;
    constexpr bool has_complex_b = Eigen::NumTraits<Given>::IsComplex;
    using Number = std::conditional_t<has_complex_b, std::complex<double>, Wide>;
    Eigen::Matrix<Number, Eigen::Dynamic, Eigen::Dynamic> columns = b.template cast<Number>();
    bool is_solved = false;
    if (columns.rows() != rows()) {
      check(WEIR_INVALID_ARGUMENT, "the right-hand side has the wrong number of rows");
    } else if (solve_in_place(columns)) {
      x = columns.template cast<typename Dest::Scalar>();
      is_solved = check(x.allFinite() ? WEIR_OK : WEIR_INACCURATE, "the solution overflows its type");
    }
    if (!is_solved) x.setConstant(typename Dest::RealScalar(nan()));
  }

 protected:
  static constexpr bool is_complex = Eigen::NumTraits<Scalar>::IsComplex;
  static_assert(sizeof(StorageIndex) == 4 || sizeof(StorageIndex) == 8, "weir takes indices of 32 or 64 bits");
  using Wide = std::conditional_t<is_complex, std::complex<double>, double>;
  using Stored = Eigen::SparseMatrix<Wide, Eigen::ColMajor, StorageIndex>;

  // Returns both triangles of the self-adjoint matrix that one triangle of `a` defines.
  template <int UpLo>
  static Stored self_adjoint(const Matrix& a) {
    Matrix whole;
    whole = a.template selfadjointView<UpLo>();
    // Like Eigen, ignore the imaginary part of the diagonal.
    for (Eigen::Index outer = 0; is_complex && outer < whole.outerSize(); outer++) {
      for (typename Matrix::InnerIterator entry(whole, outer); entry; ++entry) {
        if (entry.row() == entry.col()) entry.valueRef() = Eigen::numext::real(entry.value());
      }
    }
    return whole.template cast<Wide>();
  }

 private:
  struct Determinant {
    Wide sign;
    double log_abs;
  };
  struct Free {
    void operator()(weir_factor* factor) const { weir_factor_free(factor); }
  };

  static double nan() { return std::numeric_limits<double>::quiet_NaN(); }

  bool solve_in_place(Eigen::Matrix<Wide, Eigen::Dynamic, Eigen::Dynamic>& columns) const {
    return check(weir_solve(handle(), WEIR_SOLVE_A, reinterpret_cast<double*>(columns.data()), columns.cols(), rows()));
  }

  // A real matrix solves for the two parts of complex columns.
  template <class Complex>
  bool solve_in_place(Complex& columns) const {
    Eigen::MatrixXd parts(rows(), 2 * columns.cols());
    parts << columns.real(), columns.imag();
    const bool is_solved = solve_in_place(parts);
    columns.real() = parts.leftCols(columns.cols());
    columns.imag() = parts.rightCols(columns.cols());
    return is_solved;
  }

  bool has_pattern_of(const Stored& other) const {
    return other.rows() == rows() && other.nonZeros() == matrix_.nonZeros() &&
           std::equal(other.outerIndexPtr(), other.outerIndexPtr() + rows() + 1, matrix_.outerIndexPtr()) &&
           std::equal(other.innerIndexPtr(), other.innerIndexPtr() + other.nonZeros(), matrix_.innerIndexPtr());
  }

  Determinant log_determinant() const {
    Determinant found{Wide(nan()), nan()};
    check(weir_determinant(handle(), reinterpret_cast<double*>(&found.sign), &found.log_abs));
    return found;
  }

  // The default message is that of the call that has returned `status`.
  void record(weir_status status, const char* message = nullptr) const {
    const std::lock_guard<std::mutex> lock(mutex_);
    status_ = status;
    message_ = status == WEIR_OK ? "" : message ? message : weir_error_message();
  }

  // Records the outcome of a call, but retains the error of a factorization that has failed.
  bool check(weir_status status, const char* message = nullptr) const {
    if (is_factorized_) {
      record(status, message);
    } else if (info() == Eigen::Success) {
      record(WEIR_INVALID_ARGUMENT, "there is no factor; call compute() or factorize() first");
    }
    return status == WEIR_OK;
  }

  Stored matrix_;
  weir_options options_{sizeof(weir_options), 0, 0};
  std::unique_ptr<weir_factor, Free> factor_;
  bool is_factorized_ = false;
  mutable std::mutex mutex_;
  mutable weir_status status_ = WEIR_OK;
  mutable std::string message_;
};

// For any nonsingular matrix. weir chooses its own ordering, and ignores the second parameter.
template <class Matrix, class Ordering = void>
class SparseLU : public SparseSolver<SparseLU<Matrix, Ordering>, Matrix> {
  using Base = SparseSolver<SparseLU, Matrix>;
  friend Base;
  static typename Base::Stored stored(const Matrix& a) { return a.template cast<typename Base::Wide>(); }
  static constexpr auto create = weir_factorize;

 public:
  SparseLU() = default;
  explicit SparseLU(const Matrix& a) { this->compute(a); }
};

// For a symmetric or Hermitian matrix, of which it reads one triangle. Unlike Eigen's, it pivots if necessary.
template <class Matrix, int UpLo = Eigen::Lower, class Ordering = void>
class SparseLDLT : public SparseSolver<SparseLDLT<Matrix, UpLo, Ordering>, Matrix> {
  using Base = SparseSolver<SparseLDLT, Matrix>;
  friend Base;
  static typename Base::Stored stored(const Matrix& a) { return Base::template self_adjoint<UpLo>(a); }
  static constexpr auto create = weir_factorize;

 public:
  SparseLDLT() = default;
  explicit SparseLDLT(const Matrix& a) { this->compute(a); }
};

// For a real symmetric matrix, of which it reads one triangle. It fails unless that is positive definite.
template <class Matrix, int UpLo = Eigen::Lower, class Ordering = void>
class SparseLLT : public SparseSolver<SparseLLT<Matrix, UpLo, Ordering>, Matrix> {
  using Base = SparseSolver<SparseLLT, Matrix>;
  friend Base;
  static_assert(!Base::is_complex, "use weir::SparseLDLT for a complex matrix");
  static typename Base::Stored stored(const Matrix& a) { return Base::template self_adjoint<UpLo>(a); }
  static constexpr auto create = weir_cholesky;

 public:
  SparseLLT() = default;
  explicit SparseLLT(const Matrix& a) { this->compute(a); }
};

}  // namespace weir

#endif  // WEIR_EIGEN_HPP
