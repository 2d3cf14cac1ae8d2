// Under any limit on the address space, a call succeeds or returns WEIR_OUT_OF_RESOURCES.
//
//   memory SIDE THREADS STEPS
//
// Each call runs in a child whose limit is set after its handle was created, with more room until it succeeds.
// The room doubles in STEPS steps.
#define _GNU_SOURCE
#include <malloc.h>
#include <math.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"
#include "mesh.h"

enum { COLUMNS = 40, MIN_ROOM = 1 << 16 };

static weir_matrix definite, indefinite;
static weir_factor *lu, *cholesky;
static weir_live* live;
static double *b, *changes;
static int64_t *rows, *cols;
static int64_t n;

static weir_status factorize(void) { return weir_factorize(&definite, NULL, &lu); }
static weir_status factorize_indefinite(void) { return weir_factorize(&indefinite, NULL, &lu); }
static weir_status factorize_cholesky(void) { return weir_cholesky(&definite, NULL, &cholesky); }
static weir_status refactorize_cholesky(void) { return weir_refactorize(cholesky, definite.values); }
static weir_status solve(void) { return weir_solve(lu, WEIR_SOLVE_A, b, 1, n); }
static weir_status solve_columns(void) { return weir_solve(lu, WEIR_SOLVE_A, b, COLUMNS, n); }
static weir_status solve_with_gaps(void) { return weir_solve(lu, WEIR_SOLVE_TRANSPOSE, b, COLUMNS - 1, n + 1); }
static weir_status solve_lower(void) { return weir_solve(cholesky, WEIR_SOLVE_L, b, COLUMNS, n); }
static weir_status determinant(void) { return weir_determinant(lu, b, b + 1); }
static weir_status inertia(void) { return weir_inertia(lu, rows); }
static weir_status inverse_diagonal(void) { return weir_inverse_diagonal(cholesky, b); }
static weir_status start_threads(void) { return weir_set_num_threads(2); }
static weir_status live_replace(void) { return weir_live_replace(live, definite.values, b); }
static weir_status live_change_b(void) { return weir_live_change_b(live, WEIR_ADD, 8 * n, rows, changes); }
static weir_status live_read(void) { return weir_live_read(live, b, &(weir_error_bound){0}); }

static weir_status live_change_matrix(void) {
  return weir_live_change_matrix(live, WEIR_ADD, 8 * n, rows, cols, changes);
}

static weir_status live_create_and_read(void) {
  const weir_status status = weir_live_create(&definite, b, NULL, &live);
  return status == WEIR_OK ? live_read() : status;
}

static weir_status factorize_with_full_heap(void) {
  // The pointer is volatile so that the compiler does not remove the allocations.
  for (void* volatile block = b; block;) block = malloc(8);
  CHECK(factorize() == WEIR_OUT_OF_RESOURCES && !lu && strstr(weir_error_message(), "memory"));
  return WEIR_OK;
}

static weir_status factorize_empty_rows(void) {
  const weir_matrix empty = {COLUMNS * n, 0, memset(b, 0, COLUMNS * n * sizeof *b), NULL, NULL, 0};
  const weir_status status = weir_factorize(&empty, NULL, &lu);
  return status == WEIR_SINGULAR ? WEIR_OK : status;
}

// The old factor must not solve for the new values.
static weir_status refactorize(void) {
  const weir_status status = weir_refactorize(lu, indefinite.values);
  int32_t is_nearly_singular;
  CHECK(weir_is_nearly_singular(lu, &is_nearly_singular) == status);
  return status;
}

static void limit_address_space(double room) {
  unsigned long pages;
  FILE* sizes = fopen("/proc/self/statm", "r");
  CHECK(fscanf(sizes, "%lu", &pages) == 1);
  fclose(sizes);

  const rlim_t limit = pages * sysconf(_SC_PAGESIZE) + (rlim_t)room;
  CHECK(!setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) && !setrlimit(RLIMIT_AS, &(struct rlimit){limit, limit}));
}

// Returns the number of limits under which the process has ended.
static int sweep(const char* name, weir_status (*call)(void), int threads, double growth) {
  int failures = 0;
  for (double room = MIN_ROOM;; room *= growth) {
    CHECK(room < 1e10);
    const pid_t child = fork();
    if (child == 0) {
      OK(weir_set_num_threads(threads));
      limit_address_space(room);
      _exit(call());
    }

    int status;
    CHECK(waitpid(child, &status, 0) == child);
    if (status == 0) return failures;
    if (!WIFEXITED(status) || WEXITSTATUS(status) != WEIR_OUT_OF_RESOURCES) {
      fprintf(stderr, "%s with %.0f free bytes: wait status %d\n", name, room, status);
      failures++;
    }
  }
}

#define SWEEP(call) sweep(#call, call, threads, growth)

int main(int count, char** arguments) {
  CHECK(count == 4);
  const int side = atoi(arguments[1]);
  const int threads = atoi(arguments[2]);
  const double growth = pow(2, 1.0 / atoi(arguments[3]));

  // Otherwise the memory that earlier calls have freed would serve the later ones.
  mallopt(M_MMAP_THRESHOLD, MIN_ROOM);

  definite = mesh(side, 6);
  indefinite = mesh(side, 0.01);
  n = definite.n;
  b = filled(COLUMNS * n, 1);
  changes = filled(8 * n, 1e-3);
  rows = calloc(8 * n, sizeof *rows);
  cols = calloc(8 * n, sizeof *cols);
  for (int64_t k = 0; k < 8 * n; k++) {
    rows[k] = k / 8;
    cols[k] = (k / 8 + k % 8) % n;
  }

  int failures = SWEEP(factorize) + SWEEP(factorize_indefinite) + SWEEP(factorize_cholesky);
  failures += SWEEP(factorize_empty_rows) + SWEEP(live_create_and_read) + SWEEP(start_threads);
  failures += SWEEP(factorize_with_full_heap);

  OK(weir_live_create(&definite, b, NULL, &live));
  failures += SWEEP(live_read) + SWEEP(live_replace) + SWEEP(live_change_matrix) + SWEEP(live_change_b);

  OK(factorize());
  OK(factorize_cholesky());
  failures += SWEEP(refactorize) + SWEEP(refactorize_cholesky);
  failures += SWEEP(solve) + SWEEP(solve_columns) + SWEEP(solve_with_gaps) + SWEEP(solve_lower);
  failures += SWEEP(determinant) + SWEEP(inertia) + SWEEP(inverse_diagonal);
  return failures != 0;
}
