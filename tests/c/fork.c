// A forked child factorizes and solves, whatever the other threads of its parent were doing in the library.
#define _GNU_SOURCE
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"
#include "mesh.h"

enum { SIDE = 20, N = SIDE * SIDE * SIDE, FORKS = 12, TIMEOUT_SECONDS = 120 };

static weir_matrix matrix;
static weir_factor* shared;
static double* expected;
static atomic_bool is_done;

static void check_solution(const weir_factor* factor) {
  double* x = filled(N, 1);
  OK(weir_solve(factor, WEIR_SOLVE_A, x, 1, N));
  CHECK(!memcmp(x, expected, N * sizeof *x));
  free(x);
}

static void factorize_and_solve(void) {
  weir_factor* factor;
  OK(weir_cholesky(&matrix, NULL, &factor));
  check_solution(factor);
  weir_factor_free(factor);
  check_solution(shared);
}

static void* use_library(void* unused) {
  while (!is_done) {
    OK(weir_set_num_threads(2));
    factorize_and_solve();
  }
  return unused;
}

// Runs a child, which starts threads of its own and forks again while `generations` remain.
static void check_child(int generations) {
  const pid_t child = fork();
  if (child == 0) {
    alarm(TIMEOUT_SECONDS);
    factorize_and_solve();
    if (generations > 1) {
      OK(weir_set_num_threads(2));
      factorize_and_solve();
      check_child(generations - 1);
    }
    _exit(0);
  }

  int status;
  CHECK(waitpid(child, &status, 0) == child && status == 0);
}

int main(void) {
  matrix = mesh(SIDE, 6);
  expected = filled(N, 1);
  OK(weir_set_num_threads(2));
  OK(weir_cholesky(&matrix, NULL, &shared));
  OK(weir_solve(shared, WEIR_SOLVE_A, expected, 1, N));
  check_child(2);

  pthread_t other;
  CHECK(!pthread_create(&other, NULL, use_library, NULL));
  for (int k = 0; k < FORKS; k++) check_child(1);
  is_done = 1;
  CHECK(!pthread_join(other, NULL));
}
