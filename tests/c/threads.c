// A large factorization starts threads only when the program asks for them, and gives the same bits with them.
#include <dirent.h>
#include <string.h>

#include "check.h"

enum { N = 700 };

static int thread_count(void) {
  int count = 0;
  DIR* tasks = opendir("/proc/self/task");
  for (const struct dirent* task; (task = readdir(tasks));) count += task->d_name[0] != '.';
  closedir(tasks);
  return count;
}

static void solve_dense(double* x) {
  static int32_t pointers[N + 1], indices[N * N];
  static double values[N * N];
  for (int k = 0; k < N * N; k++) {
    indices[k] = k % N;
    values[k] = 1.0 / (1 + abs(k / N - k % N));
  }
  for (int row = 0; row < N; row++) {
    pointers[row + 1] = (row + 1) * N;
    x[row] = row;
  }
  weir_factor* factor;
  OK(weir_cholesky(&(weir_matrix){N, N * N, pointers, indices, values, 0}, NULL, &factor));
  OK(weir_solve(factor, WEIR_SOLVE_A, x, 1, N));
  weir_factor_free(factor);
}

int main(void) {
  double alone[N], together[N];
  solve_dense(alone);
  CHECK(thread_count() == 1);
  OK(weir_set_num_threads(3));
  solve_dense(together);
  CHECK(thread_count() == 4 && !memcmp(alone, together, sizeof alone));
}
