/* Replaces fsync and fdatasync when it is preloaded: each call first sleeps for DELAY_NS nanoseconds. */

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int fd) {
    struct timespec left = {.tv_sec = DELAY_NS / 1000000000, .tv_nsec = DELAY_NS % 1000000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return (int)syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }

int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
