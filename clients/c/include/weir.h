// weir: sparse factorizations, and linear systems that stay solved while they change.
//
// Errors. A function returns WEIR_OK or the kind of its error, and weir_error_message() explains it. A null
// pointer, a malformed array or a value that is not finite is an error that changes nothing.
//
// Ownership. weir copies what it needs, and retains no pointer of the caller. The caller owns each handle
// until it passes it to weir_factor_free() or weir_live_free(). weir owns the strings that it returns.
//
// Threads. Any thread may use any handle. Calls that take a const handle can run concurrently. Any other
// call needs exclusive access to its handle. weir starts threads only after weir_set_num_threads().
//
// The host. A call masks floating-point traps and rounds to nearest, and restores the thread's settings and
// exception flags. A child of fork() can use weir, and every handle that no thread was changing at that time.
//
// Numbers. Values are doubles. A complex number is two of them, the real part first, as in `double _Complex`,
// `std::complex<double>` and Fortran's `complex(c_double)`. Lengths count whole numbers, not their parts.

#ifndef WEIR_H
#define WEIR_H

// cbindgen generates this file from clients/c/src.

#include <stddef.h>
#include <stdint.h>

// Solve `A X = B`.
#define WEIR_SOLVE_A 0

// Solve with the transpose of `A`.
#define WEIR_SOLVE_TRANSPOSE 1

// Solve with the conjugate transpose of `A`.
#define WEIR_SOLVE_ADJOINT 2

// Solve `L X = B` with a Cholesky factor, without its permutation.
#define WEIR_SOLVE_L 3

// Solve `Lᵀ X = B` with a Cholesky factor, without its permutation.
#define WEIR_SOLVE_LT 4

// The matrix is in compressed sparse row (CSR) format. The default is by columns (CSC).
#define WEIR_CSR 1

// Pointers and indices are `int64_t`. The default is `int32_t`.
#define WEIR_INT64 2

// Pointers and indices start at 1, as in Fortran and Julia. The default is 0.
#define WEIR_ONE_BASED 4

// The values of the matrix and of all its vectors are complex.
#define WEIR_COMPLEX 8

// The diagonal and the lower triangle define a symmetric matrix, without conjugation. The other
// triangle is ignored.
#define WEIR_LOWER 16

// The diagonal and the upper triangle define a symmetric matrix, without conjugation. The other
// triangle is ignored.
#define WEIR_UPPER 32

// A change replaces the old value.
#define WEIR_SET 0

// A change is added to the old value.
#define WEIR_ADD 1

// The outcome of a call.
typedef enum weir_status {
  WEIR_OK = 0,
  // A pointer, an index, a value or an option is invalid, or the call does not apply to this matrix.
  WEIR_INVALID_ARGUMENT = 1,
  // The matrix is singular to working precision.
  WEIR_SINGULAR = 2,
  // The matrix of a Cholesky factor is indefinite, or singular to working precision.
  WEIR_NOT_POSITIVE_DEFINITE = 3,
  // The result overflows, does not converge, or cannot be verified.
  WEIR_INACCURATE = 4,
  // The call would exceed `max_memory_bytes` or the free memory, or no threads can be started.
  WEIR_OUT_OF_RESOURCES = 5,
  // A bug in weir. Free the handle.
  WEIR_INTERNAL_ERROR = 6,
} weir_status;

// A factorization of a matrix.
typedef struct weir_factor weir_factor;

// A real system `A x = b` that stays solved while it changes.
typedef struct weir_live weir_live;

// An n × n sparse matrix. The indices of a row or column may be unsorted, and duplicates are summed.
typedef struct weir_matrix {
  int64_t n;
  // The length of `indices` and of `values`.
  int64_t nonzeros;
  // Where each column or row starts, and where the last one ends: n + 1 integers.
  const void *pointers;
  const void *indices;
  const double *values;
  // 0, or the bitwise or of WEIR_CSR, WEIR_INT64, WEIR_ONE_BASED, WEIR_COMPLEX, WEIR_LOWER and WEIR_UPPER.
  uint32_t flags;
} weir_matrix;

// The options of a handle. A field that is 0 has its default, and so do all if the pointer is NULL. Later
// versions may append fields, so start with `weir_options options = {.size = sizeof options};`.
typedef struct weir_options {
  // The size of this struct in the caller's program.
  size_t size;
  // The memory limit of a factor or a preconditioner. On Linux, the default and the maximum follow the
  // free memory of the process and its container. Elsewhere the default is 4 GiB.
  uint64_t max_memory_bytes;
  // The relative residual `‖b − A x‖₂ / ‖b‖₂` to which a live system is solved, or as far as rounding
  // allows. The default is 1e-8.
  double tolerance;
  // 1 if a factorization accepts a matrix that is singular to working precision, as inverse iteration
  // needs. Solutions then have a small backward error, but can have no correct digit; see
  // weir_is_nearly_singular(). An exact zero pivot is still an error. A live system does not use this.
  int64_t accepts_nearly_singular;
} weir_options;

// A bound on the error of each entry of `x`.
typedef struct weir_error_bound {
  // In the units of `x`. It is infinite if no bound is known.
  double absolute;
  // 1 if the bound is rigorous, as for a diagonally dominant matrix, and 0 if it is an estimate.
  int32_t is_proven;
} weir_error_bound;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Returns the version of the library, such as "0.1.0".
const char *weir_version(void);

// Returns the UTF-8 message of the last call on this thread that has failed, or "" if there was none. It
// is valid until another one fails. Rows, columns and positions in a message count from 0.
const char *weir_error_message(void);

// Analyzes and factorizes a real or complex `matrix`, with the pivots that it needs. A symmetric matrix
// gets an `L D Lᵀ` factor if that is stable. `options` may be NULL. After an error, `*factor` is NULL.
enum weir_status weir_factorize(const struct weir_matrix *matrix,
                                const struct weir_options *options,
                                struct weir_factor **factor);

// Works like weir_factorize(), and computes `L Lᵀ = P A Pᵀ` for a real symmetric positive definite `matrix`.
// Pass both of its triangles, or name one with WEIR_LOWER or WEIR_UPPER.
enum weir_status weir_cholesky(const struct weir_matrix *matrix,
                               const struct weir_options *options,
                               struct weir_factor **factor);

// Factorizes new `values`, which have the number and the order of the first ones. It reuses the analysis,
// and takes new pivots if the old ones are unstable. A NULL pointer or a value that is not finite
// changes nothing. After any other error there is no factor, and solves fail until a refactorization succeeds.
enum weir_status weir_refactorize(struct weir_factor *factor,
                                  const double *values);

// Overwrites `b`, a column-major n × `columns` matrix whose columns start `stride` ≥ n numbers apart, with
// the solution of the `system`, which is one of the constants WEIR_SOLVE_…. Each solve with `A` is checked
// and refined to a backward error of about 1e-14. After an error, `b` is unchanged.
enum weir_status weir_solve(const struct weir_factor *factor,
                            int32_t system,
                            double *b,
                            int64_t columns,
                            int64_t stride);

// Writes the n indices `p` of a Cholesky factor, for which entry (i, j) of `L Lᵀ` is entry (p[i], p[j]) of
// `A`. They start at 0 or 1, like those of the matrix.
enum weir_status weir_permutation(const struct weir_factor *factor,
                                  int64_t *permutation);

// Writes 1 if rounding the entries of the matrix may leave a typical solution fewer than three correct
// digits, and otherwise 0. The factorization has determined that, so the call costs nothing.
enum weir_status weir_is_nearly_singular(const struct weir_factor *factor,
                                         int32_t *result);

// Writes the determinant as `sign · exp(log_abs)`. `sign` is one real or complex number of modulus 1.
enum weir_status weir_determinant(const struct weir_factor *factor,
                                  double *sign,
                                  double *log_abs);

// Counts the negative eigenvalues of a real symmetric or complex Hermitian matrix. The others are positive.
// The count is verified, or else the call fails.
enum weir_status weir_inertia(const struct weir_factor *factor,
                              int64_t *negative);

// Writes the n diagonal entries of the inverse. That takes one to three times as long as the first
// factorization, or n solves if the matrix needs partial pivoting or memory is short.
enum weir_status weir_inverse_diagonal(const struct weir_factor *factor, double *diagonal);

// Frees a factorization. NULL is ignored.
void weir_factor_free(struct weir_factor *factor);

// Creates a live system from a real `matrix` with both of its triangles, and the n values of `b`. It is
// solved when it is read, by a direct or an iterative method. `options` may be NULL. After an error, `*live`
// is NULL.
enum weir_status weir_live_create(const struct weir_matrix *matrix,
                                  const double *b,
                                  const struct weir_options *options,
                                  struct weir_live **live);

// Applies the `operation` WEIR_SET or WEIR_ADD with `values[k]` to entry (`rows[k]`, `columns[k]`) of `A`,
// for `count` entries, which need not be stored yet. The indices start at 0 or 1, like those of the matrix.
// A message calls the k-th change `entries[k]`.
enum weir_status weir_live_change_matrix(struct weir_live *live,
                                         int32_t operation,
                                         int64_t count,
                                         const int64_t *rows,
                                         const int64_t *columns,
                                         const double *values);

// Works like weir_live_change_matrix(), for entries of `b`. A message calls the k-th change `b[k]`.
enum weir_status weir_live_change_b(struct weir_live *live,
                                    int32_t operation,
                                    int64_t count,
                                    const int64_t *rows,
                                    const double *values);

// Replaces all of `A`, all of `b`, or both. One of the arrays may be NULL. `values` have the number and the
// order of the first ones, and entries that were added since become 0.
enum weir_status weir_live_replace(struct weir_live *live,
                                   const double *values,
                                   const double *b);

// Solves the changes since the last read, and writes the n entries of `x`. `bound` may be NULL, which can
// save time. If the system has no solution, a later change can give it one again. If it has
// many, `x` is one of them, and the bound refers to that one.
enum weir_status weir_live_read(struct weir_live *live,
                                double *x,
                                struct weir_error_bound *bound);

// Frees a live system. NULL is ignored.
void weir_live_free(struct weir_live *live);

// Sets the number of threads, from 1 to 1024, on which all later calls run their large parts. The default
// is 1, with which every call runs on its caller's thread. The count changes no bit of a result. A child of
// fork() starts with the default. Under `ulimit -v` or `ulimit -d`, each thread needs 512 MiB of room: without
// that, this call fails, and later ones run on their caller's thread.
enum weir_status weir_set_num_threads(int32_t count);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* WEIR_H */
