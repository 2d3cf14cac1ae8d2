// Assertions that name their line, and that NDEBUG does not remove.
#include <stdio.h>
#include <stdlib.h>
#include <weir.h>

#define CHECK(condition)                                                                             \
  do {                                                                                               \
    if (!(condition)) {                                                                              \
      fprintf(stderr, "%s:%d: %s\nlast error: %s\n", __FILE__, __LINE__, #condition, weir_error_message()); \
      exit(1);                                                                                       \
    }                                                                                                \
  } while (0)

#define OK(call) CHECK((call) == WEIR_OK)
#define INVALID(call) CHECK((call) == WEIR_INVALID_ARGUMENT)
