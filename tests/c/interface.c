// Calls every function of weir.h with valid and invalid arguments, and compares with results worked by hand.
#include <complex.h>
#include <math.h>
#include <pthread.h>
#include <string.h>

#include "check.h"

#define NEAR(found, expected) CHECK(cabs((double complex)(found) - (expected)) < 1e-12)

// By rows: [2 1 0; 0 4 1; 1 0 -3]. Its determinant is -23.
static const int32_t POINTERS[] = {0, 2, 4, 6}, INDICES[] = {0, 1, 2, 1, 0, 2};
static const double VALUES[] = {2, 1, 1, 4, 1, -3};
static const weir_matrix GENERAL = {3, 6, POINTERS, INDICES, VALUES, WEIR_CSR};

static void check_solution(const weir_factor* factor) {
  double x[] = {4, 11, -8};
  OK(weir_solve(factor, WEIR_SOLVE_A, x, 1, 3));
  for (int row = 0; row < 3; row++) NEAR(x[row], row + 1);
}

static void every_format_gives_the_same_solution(void) {
  for (uint32_t flags = 0; flags <= (WEIR_CSR | WEIR_INT64 | WEIR_ONE_BASED); flags++) {
    int32_t narrow[10];
    int64_t wide[10];
    for (int k = 0; k < 10; k++) wide[k] = narrow[k] = (k < 4 ? POINTERS[k] : INDICES[k - 4]) + !!(flags & WEIR_ONE_BASED);
    weir_matrix matrix = {3, 6, narrow, narrow + 4, VALUES, flags};
    if (flags & WEIR_INT64) matrix = (weir_matrix){3, 6, wide, wide + 4, VALUES, flags};
    weir_factor* factor;
    OK(weir_factorize(&matrix, NULL, &factor));
    // Read by columns, the arrays are the transpose. There is a gap after the first column of b.
    double x[] = {4, 11, -8, 99, 8, 22, -16};
    OK(weir_solve(factor, flags & WEIR_CSR ? WEIR_SOLVE_A : WEIR_SOLVE_TRANSPOSE, x, 2, 4));
    const double expected[] = {1, 2, 3, 99, 2, 4, 6};
    for (int k = 0; k < 7; k++) NEAR(x[k], expected[k]);
    double sign, log_abs, diagonal[3];
    OK(weir_determinant(factor, &sign, &log_abs));
    NEAR(sign * exp(log_abs), -23);
    OK(weir_inverse_diagonal(factor, diagonal));
    for (int row = 0; row < 3; row++) NEAR(-23 * diagonal[row], ((double[]){-12, -6, 8})[row]);
    weir_factor_free(factor);
  }
}

static void complex_matrix_is_transposed_with_and_without_conjugation(void) {
  // [2i 1; 0 4]
  const double complex values[] = {2 * I, 1, 4};
  const weir_matrix matrix = {2, 3, (int32_t[]){0, 1, 3}, (int32_t[]){0, 0, 1}, (const double*)values, WEIR_COMPLEX};
  weir_factor* factor;
  OK(weir_factorize(&matrix, NULL, &factor));
  OK(weir_refactorize(factor, (const double*)values));
  double complex b[][2] = {{3 * I, 4 * I}, {2 * I, 1 + 4 * I}, {-2 * I, 1 + 4 * I}};
  for (int system = WEIR_SOLVE_A; system <= WEIR_SOLVE_ADJOINT; system++) {
    OK(weir_solve(factor, system, (double*)b[system], 1, 2));
    NEAR(b[system][0], 1);
    NEAR(b[system][1], I);
  }
  double complex sign, diagonal[2];
  double log_abs;
  OK(weir_determinant(factor, (double*)&sign, &log_abs));
  NEAR(sign * exp(log_abs), 8 * I);
  OK(weir_inverse_diagonal(factor, (double*)diagonal));
  NEAR(diagonal[0], -0.5 * I);
  weir_factor_free(factor);
  INVALID(weir_cholesky(&matrix, NULL, &factor));
}

static void cholesky_factor_reads_one_triangle(void) {
  // The lower triangle of [4 2; 2 5].
  weir_matrix matrix = {2, 3, (int32_t[]){1, 3, 4}, (int32_t[]){1, 2, 2}, (double[]){4, 2, 5}, WEIR_ONE_BASED};
  weir_factor* factor;
  INVALID(weir_cholesky(&matrix, NULL, &factor));
  matrix.flags |= WEIR_LOWER;
  OK(weir_cholesky(&matrix, NULL, &factor));
  int64_t order[2], negative;
  OK(weir_permutation(factor, order));
  const double b[] = {8, 12};
  double x[] = {b[order[0] - 1], b[order[1] - 1]};
  OK(weir_solve(factor, WEIR_SOLVE_L, x, 1, 2));
  OK(weir_solve(factor, WEIR_SOLVE_LT, x, 1, 2));
  for (int k = 0; k < 2; k++) NEAR(x[k], order[k]);

  const double indefinite[] = {4, 2, -5};
  double sign, log_abs;
  CHECK(weir_refactorize(factor, indefinite) == WEIR_NOT_POSITIVE_DEFINITE && strstr(weir_error_message(), "row 1"));
  CHECK(weir_solve(factor, WEIR_SOLVE_A, x, 1, 2) == WEIR_NOT_POSITIVE_DEFINITE);
  OK(weir_refactorize(factor, matrix.values));
  OK(weir_determinant(factor, &sign, &log_abs));
  NEAR(sign * exp(log_abs), 16);
  weir_factor_free(factor);

  matrix.values = indefinite;
  OK(weir_factorize(&matrix, NULL, &factor));
  OK(weir_inertia(factor, &negative));
  CHECK(negative == 1);
  weir_factor_free(factor);
}

static void nearly_singular_matrix_is_accepted_on_request(void) {
  // The second pivot is one unit in the last place.
  double values[] = {1, 1, 1, 1 + 0x1p-52};
  const weir_matrix matrix = {2, 4, (int32_t[]){0, 2, 4}, (int32_t[]){0, 1, 0, 1}, values, 0};
  weir_options options = {.size = sizeof options, .accepts_nearly_singular = 1};
  weir_factor* factor;
  int32_t is_nearly_singular;
  OK(weir_cholesky(&matrix, &options, &factor));
  OK(weir_is_nearly_singular(factor, &is_nearly_singular));
  CHECK(is_nearly_singular == 1);
  OK(weir_refactorize(factor, (double[]){1, 1, 1, 2}));
  OK(weir_is_nearly_singular(factor, &is_nearly_singular));
  CHECK(is_nearly_singular == 0);
  CHECK(weir_refactorize(factor, (double[]){1, 1, 1, 1}) == WEIR_NOT_POSITIVE_DEFINITE);
  CHECK(weir_is_nearly_singular(factor, &is_nearly_singular) == WEIR_NOT_POSITIVE_DEFINITE);
  weir_factor_free(factor);

  // The option is off by default, and in a program whose header did not have it.
  const weir_matrix rounded = {2, 4, matrix.pointers, matrix.indices, (double[]){0.1, 0.3, 0.3, 0.9}, 0};
  OK(weir_factorize(&rounded, &options, &factor));
  weir_factor_free(factor);
  CHECK(weir_factorize(&rounded, NULL, &factor) == WEIR_SINGULAR);
  INVALID(weir_factorize(&rounded, &(weir_options){.size = sizeof options, .accepts_nearly_singular = 2}, &factor));
}

static void malformed_matrix_or_options_create_no_handle(void) {
  weir_matrix cases[11];
  for (int k = 0; k < 11; k++) cases[k] = GENERAL;
  cases[0].n = -1;
  cases[1].nonzeros = 5;
  cases[2].pointers = NULL;
  cases[3].indices = NULL;
  cases[4].values = NULL;
  cases[5].pointers = (int32_t[]){0, 2, 4, 2000000000};
  cases[6].indices = (int32_t[]){0, 1, 2, 1, 0, 3};
  cases[7].values = (double[]){2, 1, 1, 4, 1, NAN};
  cases[8].flags |= WEIR_ONE_BASED;
  cases[9].flags = 64;
  cases[10].indices = (const char*)INDICES + 1;
  weir_factor* factor;
  weir_live* live;
  for (int k = 0; k < 11; k++) {
    INVALID(weir_factorize(&cases[k], NULL, &factor));
    CHECK(!factor);
    INVALID(weir_cholesky(&cases[k], NULL, &factor));
    INVALID(weir_live_create(&cases[k], VALUES, NULL, &live));
    CHECK(!live);
  }
  INVALID(weir_factorize(NULL, NULL, &factor));
  INVALID(weir_factorize(&GENERAL, NULL, NULL));
  INVALID(weir_factorize(&GENERAL, &(weir_options){0}, &factor));

  // A program that was compiled with a later header, which has another option.
  struct { weir_options known; int64_t added; } later = {{.size = sizeof later}, 1};
  INVALID(weir_factorize(&GENERAL, &later.known, &factor));
  later.added = 0;
  OK(weir_factorize(&GENERAL, &later.known, &factor));
  weir_factor_free(factor);
  later.known.max_memory_bytes = 1;
  CHECK(weir_factorize(&GENERAL, &later.known, &factor) == WEIR_OUT_OF_RESOURCES);
}

static void factor_stays_usable_after_errors(void) {
  weir_factor* factor;
  OK(weir_factorize(&GENERAL, NULL, &factor));
  double x[] = {1, NAN, 3};
  int64_t integers[3];
  INVALID(weir_solve(factor, WEIR_SOLVE_A, x, 1, 3));
  CHECK(x[0] == 1 && x[2] == 3);
  x[1] = 2;
  INVALID(weir_solve(NULL, WEIR_SOLVE_A, x, 1, 3));
  INVALID(weir_solve(factor, WEIR_SOLVE_A, NULL, 1, 3));
  INVALID(weir_solve(factor, WEIR_SOLVE_A, x, -1, 3));
  INVALID(weir_solve(factor, WEIR_SOLVE_A, x, 1, 2));
  INVALID(weir_solve(factor, WEIR_SOLVE_A, x, UINT32_MAX, UINT32_MAX));
  INVALID(weir_solve(factor, WEIR_SOLVE_L, x, 1, 3));
  INVALID(weir_solve(factor, 5, x, 1, 3));
  OK(weir_solve(factor, WEIR_SOLVE_A, NULL, 0, 3));
  INVALID(weir_refactorize(factor, NULL));
  INVALID(weir_refactorize(factor, (double[]){2, 1, 1, 4, 1, INFINITY}));
  INVALID(weir_determinant(factor, x, NULL));
  INVALID(weir_inertia(factor, integers));
  INVALID(weir_permutation(factor, integers));
  INVALID(weir_inverse_diagonal(factor, NULL));
  check_solution(factor);
  CHECK(weir_refactorize(factor, (double[]){0, 0, 1, 4, 1, -3}) == WEIR_SINGULAR);
  CHECK(weir_solve(factor, WEIR_SOLVE_A, x, 1, 3) == WEIR_SINGULAR);
  OK(weir_refactorize(factor, VALUES));
  check_solution(factor);
  weir_factor_free(factor);
  weir_factor_free(NULL);
}

static void check_live(weir_live* live, double first, double second, double third) {
  double x[3];
  weir_error_bound bound;
  OK(weir_live_read(live, x, &bound));
  CHECK(bound.is_proven && bound.absolute < 1e-6);
  CHECK(fmax(fabs(x[0] - first), fmax(fabs(x[1] - second), fabs(x[2] - third))) <= bound.absolute);
}

static void live_system_follows_its_changes(void) {
  const double b[] = {4, 11, -8};
  weir_live* live;
  INVALID(weir_live_create(&GENERAL, NULL, NULL, &live));
  INVALID(weir_live_create(&GENERAL, b, &(weir_options){.size = sizeof(weir_options), .tolerance = -1}, &live));
  OK(weir_live_create(&GENERAL, b, NULL, &live));
  check_live(live, 1, 2, 3);
  OK(weir_live_change_b(live, WEIR_ADD, 2, (int64_t[]){0, 2}, (double[]){2, 1}));
  check_live(live, 2, 2, 3);
  // A new entry, and a diagonal that makes up for it.
  OK(weir_live_change_matrix(live, WEIR_SET, 2, (int64_t[]){1, 1}, (int64_t[]){0, 1}, (double[]){-1, 5}));
  check_live(live, 2, 2, 3);
  INVALID(weir_live_change_b(live, WEIR_SET, 2, (int64_t[]){0, 3}, (double[]){9, 9}));
  INVALID(weir_live_change_b(live, WEIR_SET, 2, (int64_t[]){0, 1}, (double[]){9, NAN}));
  INVALID(weir_live_change_b(live, 2, 1, (int64_t[]){0}, b));
  INVALID(weir_live_change_matrix(live, WEIR_ADD, 1, (int64_t[]){0}, NULL, b));
  INVALID(weir_live_replace(live, NULL, NULL));
  INVALID(weir_live_replace(live, VALUES, (double[]){1, 2, NAN}));
  INVALID(weir_live_read(live, NULL, NULL));
  check_live(live, 2, 2, 3);
  double x[3];
  OK(weir_live_replace(live, (double[]){0, 0, 1, 4, 1, -3}, NULL));
  CHECK(weir_live_read(live, x, NULL) == WEIR_SINGULAR);
  OK(weir_live_replace(live, VALUES, b));
  check_live(live, 1, 2, 3);
  weir_live_free(live);
}

static void* solve_repeatedly(void* factor) {
  CHECK(!*weir_error_message());
  for (int round = 0; round < 200; round++) check_solution(factor);
  INVALID(weir_solve(factor, 5, NULL, 0, 3));
  return NULL;
}

static void threads_share_a_factor_and_have_their_own_messages(void) {
  weir_factor* factor;
  OK(weir_factorize(&GENERAL, NULL, &factor));
  INVALID(weir_set_num_threads(0));
  OK(weir_set_num_threads(1));
  pthread_t threads[4];
  for (int k = 0; k < 4; k++) CHECK(!pthread_create(&threads[k], NULL, solve_repeatedly, factor));
  for (int k = 0; k < 4; k++) CHECK(!pthread_join(threads[k], NULL));
  CHECK(strstr(weir_error_message(), "count"));
  weir_factor_free(factor);
}

// It runs after the destructors of the thread's local variables.
static void solve_at_exit(void) {
  weir_factor* factor;
  double diagonal[3];
  if (weir_factorize(&GENERAL, NULL, &factor) || weir_inverse_diagonal(factor, diagonal)) _Exit(1);
  weir_factor_free(factor);
}

int main(void) {
  atexit(solve_at_exit);
  every_format_gives_the_same_solution();
  complex_matrix_is_transposed_with_and_without_conjugation();
  cholesky_factor_reads_one_triangle();
  nearly_singular_matrix_is_accepted_on_request();
  malformed_matrix_or_options_create_no_handle();
  factor_stays_usable_after_errors();
  live_system_follows_its_changes();
  threads_share_a_factor_and_have_their_own_messages();
  puts(weir_version());
}
