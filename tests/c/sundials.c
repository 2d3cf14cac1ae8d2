// The SUNDIALS adapter follows changes of the pattern, and tells recoverable failures from others.
#include <nvector/nvector_serial.h>
#include <weir/sundials.h>

#include "check.h"

static int set_up(SUNLinearSolver solver, SUNMatrix A, sunindextype first_row, double first_value) {
  for (int k = 0; k < 3; k++) SM_INDEXPTRS_S(A)[k] = k;
  SM_INDEXVALS_S(A)[0] = first_row;
  SM_INDEXVALS_S(A)[1] = 1 - first_row;
  SM_DATA_S(A)[0] = first_value;
  SM_DATA_S(A)[1] = 4;
  return SUNLinSolSetup(solver, A);
}

int main(void) {
  SUNContext context;
  SUNContext_Create(0, &context);
  N_Vector x = N_VNew_Serial(2, context), b = N_VNew_Serial(2, context);
  SUNMatrix A = SUNSparseMatrix(2, 2, 4, CSC_MAT, context), wide = SUNSparseMatrix(2, 3, 4, CSC_MAT, context);
  CHECK(!SUNLinSol_Weir(x, wide, context));
  SUNLinearSolver solver = SUNLinSol_Weir(x, A, context);
  CHECK(!SUNLinSolInitialize(solver));
  NV_Ith_S(b, 0) = 8;
  NV_Ith_S(b, 1) = 16;
  CHECK(SUNLinSolSolve(solver, A, x, b, 0) == WEIR_SUNDIALS_UNRECOVERABLE);
  CHECK(!set_up(solver, A, 0, 2) && !SUNLinSolSolve(solver, A, x, b, 0) && NV_Ith_S(x, 0) == 4);
  CHECK(set_up(solver, A, 0, 0) > 0 && SUNLinSolLastFlag(solver) == WEIR_SINGULAR);
  CHECK(!set_up(solver, A, 0, 2) && set_up(solver, A, 0, NAN) > 0 && SUNLinSolSolve(solver, A, x, b, 0) < 0);
  CHECK(set_up(solver, A, 5, 2) < 0 && SUNLinSolSetup(solver, wide) < 0);
  CHECK(!set_up(solver, A, 1, 2) && !SUNLinSolSolve(solver, A, x, b, 0) && NV_Ith_S(x, 0) == 8);
  SM_SPARSETYPE_S(A) = CSR_MAT;
  CHECK(!SUNLinSolSetup(solver, A) && !SUNLinSolSolve(solver, A, x, b, 0) && NV_Ith_S(x, 0) == 4);
  NV_Ith_S(b, 0) = NAN;
  CHECK(SUNLinSolSolve(solver, A, x, b, 0) > 0);

  SUNLinSolFree(solver);
  SUNMatDestroy(A);
  SUNMatDestroy(wide);
  N_VDestroy(x);
  N_VDestroy(b);
  SUNContext_Free(&context);
}
