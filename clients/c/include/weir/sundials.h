// weir as a SUNLinearSolver for the sparse matrices of SUNDIALS 6 or later, in double precision.
//
// Replace SUNLinSol_KLU(y, A, context) with SUNLinSol_Weir(y, A, context), and free it with SUNLinSolFree().
// SUNLinSolLastFlag() returns the last weir_status, and weir_error_message() explains it.
#ifndef WEIR_SUNDIALS_H
#define WEIR_SUNDIALS_H

#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <sundials/sundials_linearsolver.h>
#include <sunmatrix/sunmatrix_sparse.h>
#include <weir.h>

#ifndef SUNDIALS_DOUBLE_PRECISION
#error "weir needs SUNDIALS in double precision"
#endif

// The code of an error that a smaller step cannot prevent.
#if SUNDIALS_VERSION_MAJOR >= 7
#define WEIR_SUNDIALS_UNRECOVERABLE SUN_ERR_EXT_FAIL
#else
#define WEIR_SUNDIALS_UNRECOVERABLE SUNLS_PACKAGE_FAIL_UNREC
#endif

typedef struct {
  weir_options options;
  weir_factor* factor;
  // The pointers and then the indices of the factorized matrix. SUNDIALS may change them between setups.
  sunindextype* pattern;
  int format;
  sunindextype n;
  weir_status status;
} weir_sundials_content;

// Returns the options of later analyses.
static inline weir_options* SUNLinSol_WeirOptions(SUNLinearSolver solver) {
  return &((weir_sundials_content*)solver->content)->options;
}

static inline SUNLinearSolver_Type weir_sundials_type(SUNLinearSolver solver) {
  (void)solver;
  return SUNLINEARSOLVER_DIRECT;
}

static inline int weir_sundials_is_finite(const double* values, sunindextype count) {
  for (sunindextype k = 0; k < count; k++) {
    if (!isfinite(values[k])) return 0;
  }
  return 1;
}

// Records the status of a call on `values`. The integrator can recover from a numerical failure, and from values
// that are not finite, by taking a smaller step.
static inline int weir_sundials_report(weir_sundials_content* content, weir_status status, const double* values,
                                       sunindextype count, int recoverable) {
  content->status = status;
  if (status == WEIR_OK) return 0;
  if (status == WEIR_SINGULAR || status == WEIR_INACCURATE) return recoverable;
  return weir_sundials_is_finite(values, count) ? WEIR_SUNDIALS_UNRECOVERABLE : recoverable;
}

static inline void weir_sundials_discard(weir_sundials_content* content) {
  weir_factor_free(content->factor);
  content->factor = NULL;
  free(content->pattern);
  content->pattern = NULL;
}

static inline int weir_sundials_setup(SUNLinearSolver solver, SUNMatrix A) {
  weir_sundials_content* content = (weir_sundials_content*)solver->content;
  const sunindextype n = content->n;
  content->status = WEIR_INVALID_ARGUMENT;
  if (!A || SUNMatGetID(A) != SUNMATRIX_SPARSE || SM_ROWS_S(A) != n || SM_COLUMNS_S(A) != n) {
    return WEIR_SUNDIALS_UNRECOVERABLE;
  }
  const sunindextype* pointers = SM_INDEXPTRS_S(A);
  const sunindextype nonzeros = pointers[n];
  if (nonzeros < 0 || nonzeros > SM_NNZ_S(A)) return WEIR_SUNDIALS_UNRECOVERABLE;
  const size_t pointer_bytes = (size_t)(n + 1) * sizeof(sunindextype);
  const size_t index_bytes = (size_t)nonzeros * sizeof(sunindextype);

  weir_status status;
  if (content->factor && content->format == SM_SPARSETYPE_S(A) && !memcmp(content->pattern, pointers, pointer_bytes) &&
      !memcmp(content->pattern + n + 1, SM_INDEXVALS_S(A), index_bytes)) {
    status = weir_refactorize(content->factor, SM_DATA_S(A));
    // Invalid values leave the earlier factor in place, which must not solve for this matrix.
    if (status == WEIR_INVALID_ARGUMENT) weir_sundials_discard(content);
  } else {
    weir_sundials_discard(content);
    content->format = SM_SPARSETYPE_S(A);
    content->pattern = (sunindextype*)malloc(pointer_bytes + index_bytes);
    content->status = WEIR_OUT_OF_RESOURCES;
    if (!content->pattern) return WEIR_SUNDIALS_UNRECOVERABLE;
    memcpy(content->pattern, pointers, pointer_bytes);
    memcpy(content->pattern + n + 1, SM_INDEXVALS_S(A), index_bytes);
    const uint32_t flags = (SM_SPARSETYPE_S(A) == CSR_MAT ? WEIR_CSR : 0) | (sizeof(sunindextype) == 8 ? WEIR_INT64 : 0);
    const weir_matrix matrix = {n, nonzeros, pointers, SM_INDEXVALS_S(A), SM_DATA_S(A), flags};
    status = weir_factorize(&matrix, &content->options, &content->factor);
  }
  return weir_sundials_report(content, status, SM_DATA_S(A), nonzeros, SUNLS_LUFACT_FAIL);
}

static inline int weir_sundials_solve(SUNLinearSolver solver, SUNMatrix A, N_Vector x, N_Vector b, double tolerance) {
  weir_sundials_content* content = (weir_sundials_content*)solver->content;
  (void)A;
  (void)tolerance;
  content->status = WEIR_INVALID_ARGUMENT;
  if (N_VGetLength(x) != content->n || N_VGetLength(b) != content->n) return WEIR_SUNDIALS_UNRECOVERABLE;
  N_VScale(1.0, b, x);
  double* values = N_VGetArrayPointer(x);
  const weir_status status = weir_solve(content->factor, WEIR_SOLVE_A, values, 1, content->n);
  return weir_sundials_report(content, status, values, content->n, SUNLS_PACKAGE_FAIL_REC);
}

static inline sunindextype weir_sundials_last_flag(SUNLinearSolver solver) {
  return ((weir_sundials_content*)solver->content)->status;
}

static inline int weir_sundials_free(SUNLinearSolver solver) {
  weir_sundials_content* content = (weir_sundials_content*)solver->content;
  weir_sundials_discard(content);
  free(content);
  solver->content = NULL;
  SUNLinSolFreeEmpty(solver);
  return 0;
}

// Creates a solver for square sparse matrices like `A`, in CSC or CSR format, and for serial, OpenMP or Pthreads
// vectors like `y`. Returns NULL for other arguments, or without memory.
static inline SUNLinearSolver SUNLinSol_Weir(N_Vector y, SUNMatrix A, SUNContext context) {
  if (!y || !A || SUNMatGetID(A) != SUNMATRIX_SPARSE) return NULL;
  const N_Vector_ID id = N_VGetVectorID(y);
  if (id != SUNDIALS_NVEC_SERIAL && id != SUNDIALS_NVEC_OPENMP && id != SUNDIALS_NVEC_PTHREADS) return NULL;
  if (SM_ROWS_S(A) != N_VGetLength(y) || SM_COLUMNS_S(A) != N_VGetLength(y)) return NULL;

  weir_sundials_content* content = (weir_sundials_content*)calloc(1, sizeof *content);
  SUNLinearSolver solver = content ? SUNLinSolNewEmpty(context) : NULL;
  if (!solver) {
    free(content);
    return NULL;
  }
  content->options.size = sizeof content->options;
  content->n = N_VGetLength(y);
  solver->content = content;
  solver->ops->gettype = weir_sundials_type;
  solver->ops->setup = weir_sundials_setup;
  solver->ops->solve = weir_sundials_solve;
  solver->ops->lastflag = weir_sundials_last_flag;
  solver->ops->free = weir_sundials_free;
  return solver;
}

#endif  // WEIR_SUNDIALS_H
