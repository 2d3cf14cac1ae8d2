#include <weir.h>

int main(void) {
  const int32_t pointers[] = {0, 1, 3}, rows[] = {0, 0, 1};
  const double values[] = {2, 1, 4};
  const weir_matrix matrix = {2, 3, pointers, rows, values, 0};
  double x[] = {4, 8};
  weir_factor* factor;
  const int has_failed = weir_factorize(&matrix, NULL, &factor) || weir_solve(factor, WEIR_SOLVE_A, x, 1, 2);
  weir_factor_free(factor);
  return has_failed || x[0] != 1 || x[1] != 2;
}
