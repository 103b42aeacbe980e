/* With LD_PRELOAD, sets the wall clock ahead by one second for each byte of $CLOCK_SHIFT_FILE. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*original)(clockid_t, struct timespec *);
    if (!original) original = dlsym(RTLD_NEXT, "clock_gettime");
    int result = original(clock, time), error = errno;
    const char *file = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT_FILE") : NULL;
    struct stat status;
    if (file && stat(file, &status) == 0) time->tv_sec += status.st_size;
    errno = error;
    return result;
}

/* OpenSSL checks certificates against this clock. */
time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}
