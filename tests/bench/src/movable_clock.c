/* Replaces clock_gettime when it is preloaded: the monotonic clocks are ahead by the seconds that CLOCK_FILE holds. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *seconds_ahead;
static int (*read_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_clock_file(void) {
    int fd = open(CLOCK_FILE, O_RDONLY | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof *seconds_ahead, PROT_READ, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) {
        abort();
    }
    close(fd);
    seconds_ahead = mapped;
    read_clock = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    /* The constructor of another library can get here first. */
    if (read_clock == NULL) {
        return (int)syscall(SYS_clock_gettime, clock, now);
    }
    int result = read_clock(clock, now);
    if (result == 0 && (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) {
        now->tv_sec += *seconds_ahead;
    }
    return result;
}
