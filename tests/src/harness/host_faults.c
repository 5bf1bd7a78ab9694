/* A preloaded library that delays the syncs and writes of a process, and changes its clocks. A test controls it through the file
 * $HOST_FAULTS_DIR/PID, which holds a `struct faults`. */

#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

struct faults {
    int64_t syncs_hang, wall_offset_s, drift_percent, sync_ms_min, sync_ms_max, writes_hang;
};

static struct faults none;
static volatile struct faults *faults = &none;
static _Atomic int64_t drift_since_ns;

__attribute__((constructor)) static void map_faults(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("HOST_FAULTS_DIR"), getpid());
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    if (fd < 0 || ftruncate(fd, sizeof none) != 0) abort();
    faults = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, fd, 0);
    if (faults == MAP_FAILED) abort();
    close(fd);
    srandom(getpid());
}

static int sync_or_hang(long call, int fd) {
    while (faults->syncs_hang) usleep(10000);
    int64_t min = faults->sync_ms_min, max = faults->sync_ms_max;
    if (max) usleep(1000 * (min < max ? min + random() % (max - min) : max));
    return (int)syscall(call, fd);
}

ssize_t write(int fd, const void *data, size_t size) {
    struct stat file;
    while (faults->writes_hang && 2 < fd && fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) usleep(10000);
    return syscall(SYS_write, fd, data, size);
}

int fsync(int fd) { return sync_or_hang(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_or_hang(SYS_fdatasync, fd); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += faults->wall_offset_s;
    if (clock == CLOCK_MONOTONIC && faults->drift_percent) {
        int64_t ns = time->tv_sec * NS_PER_S + time->tv_nsec, unset = 0;
        atomic_compare_exchange_strong(&drift_since_ns, &unset, ns);
        ns += (ns - drift_since_ns) * faults->drift_percent / 100;
        *time = (struct timespec){.tv_sec = ns / NS_PER_S, .tv_nsec = ns % NS_PER_S};
    }
    return result;
}
