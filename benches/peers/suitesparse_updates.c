// Times CHOLMOD and KLU on single edits of a symmetric system, which may be indefinite.
//
//   gcc -O3 suitesparse_updates.c -I/usr/include/suitesparse -lcholmod -lklu -lm -o suitesparse
//   ./suitesparse SYSTEM.csr OPERATIONS
//
// updates.py describes the file format. Prints one line of JSON with median CPU times in seconds:
//
//   solve2        CHOLMOD: the change in x after one edit of b (a sparse right-hand side), computed
//                 only along that entry's path in the elimination tree
//   updown_solve  CHOLMOD: a rank-1 update of the factor and of the solution of L y = b, after one
//                 branch of the power grid changes
//   klu_solve     KLU: one solve
//   klu_refactor  KLU: a numeric refactorization with the existing pattern, and one solve
#include <cholmod.h>
#include <klu.h>
#include <math.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

// CHOLMOD operations are timed in batches, because a single one is too short to measure accurately.
#define BATCH 16

static double cpu_seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return now.tv_sec + 1e-9 * now.tv_nsec;
}

static int compare_doubles(const void *a, const void *b) {
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

static double median(double *values, int count) {
    qsort(values, count, sizeof *values, compare_doubles);
    return values[(count - 1) / 2];
}

static uint64_t rng_state = 88172645463325252u;

static int random_below(int count) {
    rng_state ^= rng_state << 13;
    rng_state ^= rng_state >> 7;
    rng_state ^= rng_state << 17;
    return (int)(rng_state % (uint64_t)count);
}

static void *read_array(FILE *file, size_t size, size_t count) {
    void *values = malloc(size * count);
    if (!values || fread(values, size, count, file) != count) exit(2);
    return values;
}

int main(int argc, char **argv) {
    if (argc != 3) return 2;
    int batches = atoi(argv[2]) / BATCH;
    FILE *file = fopen(argv[1], "rb");
    if (!file) return 2;
    uint64_t *sizes = read_array(file, 8, 2);
    int n = (int)sizes[0], entries = (int)sizes[1];
    int *pointers = read_array(file, 4, n + 1), *rows = read_array(file, 4, entries);
    double *values = read_array(file, 8, entries), *rhs = read_array(file, 8, n);
    double *times = malloc(sizeof(double) * batches);

    cholmod_common common;
    cholmod_start(&common);
    common.supernodal = CHOLMOD_SIMPLICIAL;
    common.final_ll = 0;
    cholmod_sparse *full_matrix = cholmod_allocate_sparse(n, n, entries, 1, 1, 0, CHOLMOD_REAL, &common);
    for (int k = 0; k <= n; k++) ((int *)full_matrix->p)[k] = pointers[k];
    for (int k = 0; k < entries; k++) ((int *)full_matrix->i)[k] = rows[k], ((double *)full_matrix->x)[k] = values[k];
    cholmod_sparse *matrix = cholmod_copy(full_matrix, 1, 1, &common);
    cholmod_factor *factor = cholmod_analyze(matrix, &common);
    if (!cholmod_factorize(matrix, factor, &common) || common.status < 0) return 3;
    // Unpack the columns, so that updates can add entries to them.
    cholmod_change_factor(CHOLMOD_REAL, 0, 0, 0, 0, factor, &common);
    cholmod_dense *b = cholmod_zeros(n, 1, CHOLMOD_REAL, &common);
    cholmod_sparse *pattern = cholmod_allocate_sparse(n, 1, 1, 1, 1, 0, CHOLMOD_PATTERN, &common);
    ((int *)pattern->p)[0] = 0, ((int *)pattern->p)[1] = 1;
    cholmod_dense *x = NULL, *y = NULL, *e = NULL;
    cholmod_sparse *reached = NULL;
    for (int batch = 0; batch < batches; batch++) {
        double started = cpu_seconds();
        for (int k = 0; k < BATCH; k++) {
            int row = random_below(n);
            ((int *)pattern->i)[0] = row;
            ((double *)b->x)[row] = 1e-3 * rhs[row];
            cholmod_solve2(CHOLMOD_A, factor, b, pattern, &x, &reached, &y, &e, &common);
            ((double *)b->x)[row] = 0.0;
        }
        times[batch] = (cpu_seconds() - started) / BATCH;
    }
    double solve2 = median(times, batches);

    int *inverse = malloc(sizeof(int) * n);
    for (int k = 0; k < n; k++) inverse[((int *)factor->Perm)[k]] = k;
    cholmod_dense *dense_rhs = cholmod_zeros(n, 1, CHOLMOD_REAL, &common);
    for (int k = 0; k < n; k++) ((double *)dense_rhs->x)[k] = rhs[k];
    cholmod_dense *permuted = cholmod_solve(CHOLMOD_P, factor, dense_rhs, &common);
    cholmod_dense *forward = cholmod_solve(CHOLMOD_L, factor, permuted, &common);
    cholmod_dense *delta = cholmod_zeros(n, 1, CHOLMOD_REAL, &common);
    cholmod_sparse *branch = cholmod_allocate_sparse(n, 1, 2, 1, 1, 0, CHOLMOD_REAL, &common);
    ((int *)branch->p)[0] = 0, ((int *)branch->p)[1] = 2;
    // Each batch of updates is undone by a batch of downdates, so the matrix does not drift.
    int *branch_rows = malloc(sizeof(int) * 2 * BATCH);
    double *weights = malloc(sizeof(double) * BATCH);
    for (int batch = 0; batch < batches; batch++) {
        int is_update = batch % 2 == 0;
        for (int k = 0; is_update && k < BATCH; k++) {
            int entry, row;
            do {
                entry = random_below(entries);
                for (row = random_below(n), row = 0; pointers[row + 1] <= entry; row++) {}
            } while (rows[entry] == row);
            int first = inverse[row], second = inverse[rows[entry]];
            branch_rows[2 * k] = first < second ? first : second;
            branch_rows[2 * k + 1] = first < second ? second : first;
            weights[k] = sqrt(1e-3 * fabs(values[entry]));
        }
        double started = cpu_seconds();
        for (int k = 0; k < BATCH; k++) {
            ((int *)branch->i)[0] = branch_rows[2 * k], ((int *)branch->i)[1] = branch_rows[2 * k + 1];
            ((double *)branch->x)[0] = weights[k], ((double *)branch->x)[1] = -weights[k];
            if (!cholmod_updown_solve(is_update, branch, factor, forward, delta, &common)) return 4;
        }
        times[batch] = (cpu_seconds() - started) / BATCH;
    }
    double updown = median(times, batches);

    klu_common klu;
    klu_defaults(&klu);
    klu_symbolic *symbolic = klu_analyze(n, pointers, rows, &klu);
    klu_numeric *numeric = klu_factor(pointers, rows, values, symbolic, &klu);
    if (!numeric) return 5;
    int repeats = batches < 200 ? batches : 200;
    double *refactor_times = malloc(sizeof(double) * repeats), *solution = malloc(sizeof(double) * n);
    for (int repeat = 0; repeat < repeats; repeat++) {
        for (int k = 0; k < n; k++) solution[k] = rhs[k];
        double started = cpu_seconds();
        klu_tsolve(symbolic, numeric, n, 1, solution, &klu);
        times[repeat] = cpu_seconds() - started;
    }
    double solve = median(times, repeats);
    for (int repeat = 0; repeat < repeats; repeat++) {
        for (int k = 0; k < n; k++) solution[k] = rhs[k];
        double started = cpu_seconds();
        if (!klu_refactor(pointers, rows, values, symbolic, numeric, &klu)) return 6;
        klu_tsolve(symbolic, numeric, n, 1, solution, &klu);
        refactor_times[repeat] = cpu_seconds() - started;
    }
    double refactor = median(refactor_times, repeats);
    printf("{\"solve2\": %.9g, \"updown_solve\": %.9g, \"klu_solve\": %.9g, \"klu_refactor\": %.9g}\n", solve2,
           updown, solve, refactor);
    return 0;
}
