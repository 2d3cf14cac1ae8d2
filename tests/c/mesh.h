// The matrix of a cubic mesh with seven points per stencil.
#include <stdint.h>
#include <stdlib.h>
#include <weir.h>

// Returns the symmetric matrix with this `diagonal`, and −1 between neighbors. It is never freed.
static inline weir_matrix mesh(int side, double diagonal) {
  const int n = side * side * side;
  int32_t* pointers = calloc(n + 1, sizeof *pointers);
  int32_t* indices = calloc(7 * n, sizeof *indices);
  double* values = calloc(7 * n, sizeof *values);

  int count = 0;
  for (int node = 0; node < n; node++) {
    indices[count] = node;
    values[count++] = diagonal;
    for (int step = 1; step < n; step *= side) {
      const int position = node / step % side;
      for (int offset = -1; offset <= 1; offset += 2) {
        if (position + offset < 0 || position + offset == side) continue;
        indices[count] = node + offset * step;
        values[count++] = -1;
      }
    }
    pointers[node + 1] = count;
  }
  return (weir_matrix){n, count, pointers, indices, values, 0};
}

// Returns `count` copies of `value`.
static inline double* filled(int64_t count, double value) {
  double* values = malloc(count * sizeof *values);
  for (int64_t k = 0; k < count; k++) values[k] = value;
  return values;
}
