// CVODE integrates the Brusselator on a periodic square grid. Prints the CPU milliseconds, the mean of the final
// state, and the number of steps.
//
// Usage: brusselator SIDE weir|weir-csr|amd|colamd. The last two are KLU with that ordering.
#include <cvode/cvode.h>
#include <math.h>
#include <nvector/nvector_serial.h>
#include <stdio.h>
#include <sunlinsol/sunlinsol_klu.h>
#include <time.h>
#include <weir/sundials.h>

enum { NEIGHBORS = 4, KLU_AMD = 0, KLU_COLAMD = 1 };

static int side;
static double diffusion;

// Each point has two adjacent unknowns, u and v.
static int neighbor(int unknown, int direction) {
  const int x = unknown / 2 % side + (direction == 0) - (direction == 1);
  const int y = unknown / 2 / side + (direction == 2) - (direction == 3);
  return 2 * ((y + side) % side * side + (x + side) % side) + unknown % 2;
}

static int rates(double time, N_Vector state, N_Vector result, void* data) {
  const double* y = N_VGetArrayPointer(state);
  double* f = N_VGetArrayPointer(result);
  for (int i = 0; i < 2 * side * side; i++) {
    const double u = y[i & ~1], v = y[i | 1];
    f[i] = i % 2 ? 3.4 * u - u * u * v : 1 + u * u * v - 4.4 * u;
    for (int k = 0; k < NEIGHBORS; k++) f[i] += diffusion * (y[neighbor(i, k)] - y[i]);
  }
  return 0;
}

static int jacobian(double time, N_Vector state, N_Vector f, SUNMatrix J, void* data, N_Vector a, N_Vector b,
                    N_Vector c) {
  const double* y = N_VGetArrayPointer(state);
  const int is_csr = SM_SPARSETYPE_S(J) == CSR_MAT;
  sunindextype count = 0;
  SM_INDEXPTRS_S(J)[0] = 0;
  for (int j = 0; j < 2 * side * side; j++) {
    const double u = y[j & ~1], v = y[j | 1];
    SM_INDEXVALS_S(J)[count] = j;
    SM_DATA_S(J)[count++] = (j % 2 ? -u * u : 2 * u * v - 4.4) - NEIGHBORS * diffusion;
    SM_INDEXVALS_S(J)[count] = j ^ 1;
    SM_DATA_S(J)[count++] = j % 2 != is_csr ? u * u : 3.4 - 2 * u * v;
    for (int k = 0; k < NEIGHBORS; k++) {
      SM_INDEXVALS_S(J)[count] = neighbor(j, k);
      SM_DATA_S(J)[count++] = diffusion;
    }
    SM_INDEXPTRS_S(J)[j + 1] = count;
  }
  return 0;
}

int main(int count, char** arguments) {
  if (count != 3) return 2;
  const char* name = arguments[2];
  side = atoi(arguments[1]);
  diffusion = 0.1 * side * side;
  const int n = 2 * side * side;
  SUNContext context;
  SUNContext_Create(0, &context);
  N_Vector state = N_VNew_Serial(n, context);
  for (int i = 0; i < n; i++) {
    const double position = (double)(i % 2 ? i / 2 % side : i / 2 / side) / side;
    NV_Ith_S(state, i) = (i % 2 ? 27 : 22) * pow(position * (1 - position), 1.5);
  }

  const clock_t start = clock();
  SUNMatrix J = SUNSparseMatrix(n, n, (NEIGHBORS + 2) * n, strcmp(name, "weir-csr") ? CSC_MAT : CSR_MAT, context);
  const int is_weir = !strncmp(name, "weir", 4);
  SUNLinearSolver solver = is_weir ? SUNLinSol_Weir(state, J, context) : SUNLinSol_KLU(state, J, context);
  if (!is_weir) SUNLinSol_KLUSetOrdering(solver, strcmp(name, "amd") ? KLU_COLAMD : KLU_AMD);
  void* cvode = CVodeCreate(CV_BDF, context);
  CVodeInit(cvode, rates, 0, state);
  CVodeSStolerances(cvode, 1e-6, 1e-8);
  CVodeSetMaxNumSteps(cvode, 5000);
  CVodeSetLinearSolver(cvode, solver, J);
  CVodeSetJacFn(cvode, jacobian);
  double reached;
  const int flag = CVode(cvode, 5, state, &reached, CV_NORMAL);
  long steps;
  CVodeGetNumSteps(cvode, &steps);
  printf("%.3f %.15g %ld\n", 1e3 * (double)(clock() - start) / CLOCKS_PER_SEC, N_VL1Norm(state) / n, steps);

  CVodeFree(&cvode);
  SUNLinSolFree(solver);
  SUNMatDestroy(J);
  N_VDestroy(state);
  SUNContext_Free(&context);
  return flag < 0;
}
