// Times Eigen's BiCGSTAB with a Jacobi preconditioner: a cold solve, then a warm start after each update of b.
//
//   g++ -O3 -march=native -I/usr/include/eigen3 eigen_updates.cpp -o eigen
//   ./eigen SYSTEM.csr SECONDS [UPDATES ...]
//
// updates.py describes the arguments, the file formats and the output.
#include <Eigen/Sparse>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <fstream>
#include <stdexcept>
#include <string>
#include <vector>

using Matrix = Eigen::SparseMatrix<double, Eigen::RowMajor>;
using Vector = Eigen::VectorXd;
static const double TOLERANCE = 1e-8;

static double cpu_seconds() {
    timespec time;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time);
    return time.tv_sec + 1e-9 * time.tv_nsec;
}

template <class T> static std::vector<T> read(std::ifstream &file, size_t count) {
    std::vector<T> values(count);
    file.read(reinterpret_cast<char *>(values.data()), count * sizeof(T));
    if (!file) throw std::runtime_error("unexpected end of input file");
    return values;
}

struct TimedSolver {
    Eigen::BiCGSTAB<Matrix, Eigen::DiagonalPreconditioner<double>> solver;
    const Matrix &matrix;
    double tolerance_scale = 1.0;

    // Returns the CPU time of the first attempt whose true residual meets TOLERANCE. Each failed attempt
    // tightens Eigen's tolerance, which is also relative to the norm of b.
    double solve(const Vector &b, Vector &x) {
        while (true) {
            solver.setTolerance(tolerance_scale * TOLERANCE);
            double started = cpu_seconds();
            Vector candidate = solver.solveWithGuess(b, x);
            double elapsed = cpu_seconds() - started;
            if ((b - matrix * candidate).norm() <= TOLERANCE * b.norm()) {
                x = candidate;
                return elapsed;
            }
            if (tolerance_scale < 1e-3) throw std::runtime_error("BiCGSTAB did not converge");
            tolerance_scale *= 0.7;
        }
    }
};

int main(int argc, char **argv) {
    std::ifstream file(argv[1], std::ios::binary);
    auto sizes = read<uint64_t>(file, 2);
    auto pointers = read<uint32_t>(file, sizes[0] + 1);
    auto columns = read<uint32_t>(file, sizes[1]);
    auto values = read<double>(file, sizes[1]);
    auto rhs = read<double>(file, sizes[0]);
    std::vector<int> outer(pointers.begin(), pointers.end()), inner(columns.begin(), columns.end());
    Matrix matrix = Eigen::Map<Matrix>(sizes[0], sizes[0], sizes[1], outer.data(), inner.data(), values.data());
    Vector b = Eigen::Map<Vector>(rhs.data(), rhs.size()), x = Vector::Zero(rhs.size());
    double seconds = atof(argv[2]);
    TimedSolver timed{{}, matrix};
    double started = cpu_seconds();
    timed.solver.compute(matrix);
    double setup = cpu_seconds() - started;
    double solve = timed.solve(b, x);
    printf("{\"cold\": [%.9g], \"setup\": %.9g, \"iterations\": %ld, \"updates\": [", setup + solve, setup,
           long(timed.solver.iterations()));
    for (int arg = 3; arg < argc; arg++) {
        std::ifstream update_file(argv[arg], std::ios::binary);
        auto shape = read<uint64_t>(update_file, 2);
        auto rows = read<uint32_t>(update_file, shape[0] * shape[1]);
        auto new_values = read<double>(update_file, shape[0] * shape[1]);
        Vector updated_b = b, updated_x = x;
        double file_started = cpu_seconds();
        printf("%s{\"edits\": %ld, \"seconds\": [", arg > 3 ? ", " : "", long(shape[1]));
        for (uint64_t update = 0; update < shape[0] && (update < 3 || cpu_seconds() - file_started < seconds); update++) {
            for (uint64_t k = update * shape[1]; k < (update + 1) * shape[1]; k++) updated_b[rows[k]] = new_values[k];
            printf("%s%.9g", update > 0 ? ", " : "", timed.solve(updated_b, updated_x));
        }
        printf("]}");
    }
    printf("]}\n");
}
