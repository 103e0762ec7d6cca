/* Preloaded into a rank: takes 15 % of its main thread's CPU time, a little in every millisecond, as firmware or a storm of interrupts
 * would. A quota of a control group cannot: it is enforced only at the kernel's ticks. */
#define _GNU_SOURCE
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

/* Delivering the signal takes the rest. */
static const double STOLEN = 0.14;

static double cpu_seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void steal(int signal) {
    static double since;
    int saved = errno;
    double now = cpu_seconds(), until = now + (now - since) * STOLEN / (1 - STOLEN);
    (void)signal;
    while ((since = cpu_seconds()) < until) {}
    errno = saved;
}

__attribute__((constructor)) static void begin(void) {
    struct sigaction action = {.sa_handler = steal, .sa_flags = SA_RESTART};
    struct sigevent event = {.sigev_notify = SIGEV_THREAD_ID, .sigev_signo = SIGRTMIN, ._sigev_un._tid = gettid()};
    struct itimerspec every = {{0, 1000000}, {0, 1000000}};
    timer_t timer;
    if (!getenv("OMPI_COMM_WORLD_RANK")) return;
    if (sigaction(SIGRTMIN, &action, NULL) || timer_create(CLOCK_MONOTONIC, &event, &timer) || timer_settime(timer, 0, &every, NULL)) abort();
}
