/* With LD_PRELOAD, sets the wall clock two hours ahead while the file $CLOCK_SHIFT_FILE exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*original)(clockid_t, struct timespec *);
    if (!original) original = dlsym(RTLD_NEXT, "clock_gettime");
    int result = original(clock, time);
    const char *file = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT_FILE") : NULL;
    if (file && access(file, F_OK) == 0) time->tv_sec += 7200;
    return result;
}
