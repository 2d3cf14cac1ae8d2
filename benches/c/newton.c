// Refactorizes and solves the Jacobians of Newton's method in turn. Prints the CPU milliseconds per step, and the
// 1-norm of the solutions.
//
// Usage: newton FILE weir|klu. KLU runs without scaling, and does not check its pivots or its solutions.
#include <klu.h>
#include <math.h>
#include <string.h>
#include <weir.h>

#include "sequence.h"

enum { STEPS = 60 };

int main(int count, char** arguments) {
  if (count != 3) return 2;
  const sequence input = read_sequence(arguments[1]);
  const int is_weir = !strcmp(arguments[2], "weir");
  const weir_matrix matrix = {input.n, input.nonzeros, input.pointers, input.indices, input.values, 0};
  weir_factor* factor;
  if (weir_factorize(&matrix, NULL, &factor)) return 1;
  klu_common common;
  klu_defaults(&common);
  common.scale = -1;
  klu_symbolic* symbolic = klu_analyze(input.n, input.pointers, input.indices, &common);
  klu_numeric* numeric = klu_factor(input.pointers, input.indices, input.values, symbolic, &common);

  double* x = malloc(input.n * sizeof *x);
  double norm = 0;
  const double start = cpu_milliseconds();
  for (int step = 1; step <= STEPS; step++) {
    double* values = input.values + step % input.count * input.nonzeros;
    memcpy(x, input.b + step % input.count * input.n, input.n * sizeof *x);
    const int is_solved = is_weir ? !weir_refactorize(factor, values) && !weir_solve(factor, WEIR_SOLVE_A, x, 1, input.n)
                                  : klu_refactor(input.pointers, input.indices, values, symbolic, numeric, &common) &&
                                        klu_solve(symbolic, numeric, input.n, 1, x, &common);
    if (!is_solved) return 1;
    for (int row = 0; row < input.n; row++) norm += fabs(x[row]);
  }
  printf("%.4f %.15g\n", (cpu_milliseconds() - start) / STEPS, norm);
}
