// Threads that trap floating-point exceptions and round upward get the usual bits, and retain their settings.
#define _GNU_SOURCE
#include <fenv.h>
#include <pthread.h>
#include <string.h>

#include "check.h"
#include "mesh.h"

enum { SIDE = 20, N = SIDE * SIDE * SIDE, CALLERS = 3 };

typedef struct {
  double x[N];
  double diagonal[N];
  double live_x[N];
  double sign;
  double log_abs;
  int64_t negative;
} Results;

static weir_matrix definite, indefinite, tiny;
static const double* ones;
static Results expected;

// Calls every function that computes, and does no arithmetic itself.
static void compute(Results* results) {
  weir_factor* factor;
  memcpy(results->x, ones, sizeof results->x);
  OK(weir_cholesky(&definite, NULL, &factor));
  OK(weir_solve(factor, WEIR_SOLVE_L, results->x, 1, N));
  OK(weir_inverse_diagonal(factor, results->diagonal));
  CHECK(weir_refactorize(factor, indefinite.values) == WEIR_NOT_POSITIVE_DEFINITE);
  weir_factor_free(factor);

  OK(weir_factorize(&definite, NULL, &factor));
  OK(weir_refactorize(factor, indefinite.values));
  OK(weir_solve(factor, WEIR_SOLVE_A, results->x, 1, N));
  OK(weir_determinant(factor, &results->sign, &results->log_abs));
  OK(weir_inertia(factor, &results->negative));
  weir_factor_free(factor);

  double overflows = 1e300;
  OK(weir_factorize(&tiny, NULL, &factor));
  CHECK(weir_solve(factor, WEIR_SOLVE_A, &overflows, 1, 1) == WEIR_INACCURATE);
  weir_factor_free(factor);

  weir_live* live;
  weir_error_bound bound;
  OK(weir_live_create(&definite, ones, NULL, &live));
  OK(weir_live_replace(live, definite.values, results->diagonal));
  OK(weir_live_change_matrix(live, WEIR_ADD, 1, (int64_t[]){0}, (int64_t[]){0}, (double[]){0.1}));
  OK(weir_live_change_b(live, WEIR_ADD, 1, (int64_t[]){0}, (double[]){0.1}));
  OK(weir_live_read(live, results->live_x, &bound));
  weir_live_free(live);
}

static void* compute_with_traps(void* results) {
  feclearexcept(FE_ALL_EXCEPT);
  fesetround(FE_UPWARD);
  feenableexcept(FE_ALL_EXCEPT);
  fenv_t before;
  fegetenv(&before);

  // The pool starts while the traps are enabled.
  OK(weir_set_num_threads(2));
  compute(results);

  fenv_t after;
  fegetenv(&after);
  CHECK(!memcmp(&before, &after, sizeof before));
  CHECK(!memcmp(results, &expected, sizeof expected));
  return NULL;
}

int main(void) {
  definite = mesh(SIDE, 6.1);
  indefinite = mesh(SIDE, 5.9);
  tiny = mesh(1, 1e-300);
  ones = filled(N, 1);
  compute(&expected);

  static Results results[CALLERS];
  pthread_t callers[CALLERS];
  for (int k = 0; k < CALLERS; k++) CHECK(!pthread_create(&callers[k], NULL, compute_with_traps, &results[k]));
  for (int k = 0; k < CALLERS; k++) CHECK(!pthread_join(callers[k], NULL));
}
