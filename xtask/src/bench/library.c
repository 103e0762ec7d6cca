/* library FILE dgemm|fft SIZE LAPS: prints the GF/s of a shared library's best lap, on huge pages as in trimtab-bench. An FFT has 2^SIZE
 * points and is tried in place and out of place, through FFTW's interface, which MKL has too. FFTW's plans are kept in ./wisdom. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>

enum { HUGE_PAGE = 2 << 20, FORWARD = -1, MEASURE_AND_DESTROY_INPUT = 1, PLANNING_SECONDS = 15 };

static void *library;

static void require(int holds, const char *what) {
    if (!holds) fprintf(stderr, "failed: %s\n", what), exit(1);
}

static void *symbol(const char *name) {
    void *found = dlsym(library, name);
    require(found != NULL, name);
    return found;
}

static double seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

/* Returns the sum of the numbers at even places. */
static double randomise(double *numbers, size_t count) {
    double sum = 0;
    for (size_t at = 0; at < count; at++) numbers[at] = (at * 2654435761u % 1000003) / 1e6, sum += at % 2 ? 0 : numbers[at];
    return sum;
}

static double *numbers(size_t count) {
    void *memory;
    size_t bytes = count * sizeof(double) + HUGE_PAGE;
    require(!posix_memalign(&memory, HUGE_PAGE, bytes), "allocation");
    madvise(memory, bytes, MADV_HUGEPAGE);
    randomise(memory, count);
    return memory;
}

static double dgemm(int n, int laps) {
    typedef void Gemm(const char *, const char *, int *, int *, int *, double *, double *, int *, double *, int *, double *, double *, int *);
    size_t count = (size_t)n * n;
    double *a = numbers(count), *b = numbers(count), *c = numbers(count), half = 0.5, shortest = INFINITY;
    Gemm *gemm = symbol("dgemm_");
    while (laps--) {
        double corner = c[0];
        for (size_t k = 0; k < (size_t)n; k++) corner += a[k * n] * b[k];
        double begin = seconds();
        gemm("N", "N", &n, &n, &n, &half, a, &n, b, &n, &half, c, &n);
        shortest = fmin(shortest, seconds() - begin);
        require(fabs(2 * c[0] / corner - 1) < 1e-10, "the product");
    }
    return 2e-9 * count * n / shortest;
}

static double fft(int log_n, int laps, int has_wisdom) {
    typedef void *Plan(int, double *, double *, int, unsigned);
    typedef int Wisdom(const char *);
    size_t n = (size_t)1 << log_n;
    double *in = numbers(2 * n), *outs[] = {numbers(2 * n), in}, shortest = INFINITY;
    if (has_wisdom) {
        ((Wisdom *)symbol("fftw_import_wisdom_from_filename"))("wisdom");
        ((void (*)(double))symbol("fftw_set_timelimit"))(PLANNING_SECONDS);
    }
    void (*execute)(void *) = symbol("fftw_execute");
    for (int way = 0; way < 2; way++) {
        void *plan = ((Plan *)symbol("fftw_plan_dft_1d"))(n, in, outs[way], FORWARD, MEASURE_AND_DESTROY_INPUT);
        require(plan != NULL, "the plan");
        for (int lap = 0; lap < laps; lap++) {
            double sum = randomise(in, 2 * n), begin = seconds();
            execute(plan);
            shortest = fmin(shortest, seconds() - begin);
            require(fabs(outs[way][0] / sum - 1) < 1e-9, "the transform");
        }
    }
    if (has_wisdom) ((Wisdom *)symbol("fftw_export_wisdom_to_filename"))("wisdom");
    return 5e-9 * n * log_n / shortest;
}

int main(int argc, char **argv) {
    require(argc == 5, "FILE dgemm|fft SIZE LAPS");
    setenv("MKL_THREADING_LAYER", "sequential", 1);
    library = dlopen(argv[1], RTLD_NOW | RTLD_GLOBAL);
    require(library != NULL, argv[1]);
    int size = atoi(argv[3]), laps = atoi(argv[4]);
    printf("%f\n", strcmp(argv[2], "fft") ? dgemm(size, laps) : fft(size, laps, strstr(argv[1], "libfftw3") != NULL));
}
