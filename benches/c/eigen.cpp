// Solves a symmetric system through Eigen. Prints the CPU milliseconds and the norm of the solution.
//
// Usage: eigen FILE weir|eigen cold|again. `again` times a second factorization with the same analysis.
#include <Eigen/SparseCholesky>
#include <string>
#include <weir/eigen.hpp>

#include "sequence.h"

using Matrix = Eigen::SparseMatrix<double>;

template <class Solver>
int run(const sequence& input, bool is_cold) {
  const Matrix A = Eigen::Map<Matrix>(input.n, input.n, input.nonzeros, input.pointers, input.indices, input.values);
  const Matrix scaled = 1.5 * A;
  Solver solver;
  if (!is_cold) solver.compute(scaled);
  const double start = cpu_milliseconds();
  if (is_cold) solver.analyzePattern(A);
  solver.factorize(A);
  const Eigen::VectorXd x = solver.solve(Eigen::Map<Eigen::VectorXd>(input.b, input.n));
  printf("%.3f %.15g\n", cpu_milliseconds() - start, x.norm());
  return solver.info();
}

int main(int count, char** arguments) {
  if (count != 4) return 2;
  const sequence input = read_sequence(arguments[1]);
  const bool is_weir = std::string(arguments[2]) == "weir";
  const bool is_cold = std::string(arguments[3]) == "cold";
  return is_weir ? run<weir::SparseLDLT<Matrix>>(input, is_cold) : run<Eigen::SimplicialLDLT<Matrix>>(input, is_cold);
}
