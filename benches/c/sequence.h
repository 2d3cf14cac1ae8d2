// Reads the matrices that benches/c_library.py writes: one CSC pattern, and several sets of values and of b.
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

typedef struct {
  int32_t n, nonzeros, count;
  int32_t *pointers, *indices;
  double *values, *b;
} sequence;

static void* read_array(FILE* file, size_t count, size_t size) {
  void* array = malloc(count * size);
  if (!file || fread(array, size, count, file) != count) abort();
  return array;
}

static sequence read_sequence(const char* path) {
  FILE* file = fopen(path, "rb");
  const int32_t* sizes = (int32_t*)read_array(file, 3, sizeof(int32_t));
  sequence result;
  result.n = sizes[0];
  result.nonzeros = sizes[1];
  result.count = sizes[2];
  result.pointers = (int32_t*)read_array(file, result.n + 1, sizeof(int32_t));
  result.indices = (int32_t*)read_array(file, result.nonzeros, sizeof(int32_t));
  result.values = (double*)read_array(file, result.count * result.nonzeros, sizeof(double));
  result.b = (double*)read_array(file, result.count * result.n, sizeof(double));
  fclose(file);
  return result;
}

static double cpu_milliseconds(void) { return 1e3 * (double)clock() / CLOCKS_PER_SEC; }
