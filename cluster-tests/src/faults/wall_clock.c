// A preloaded library that shifts CLOCK_REALTIME by the number of seconds in OFFSET_FILE. Other clocks are unaffected.
// Once BOOT_ID_FILE exists, it replaces the kernel's boot ID.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*libc_clock_gettime)(clockid_t, struct timespec *);
static const atomic_int *offset_s;

__attribute__((constructor)) static void map_offset(void) {
    int fd = open(OFFSET_FILE, O_RDONLY | O_CLOEXEC);
    void *mapping = mmap(NULL, sizeof *offset_s, PROT_READ, MAP_SHARED, fd, 0);
    if (mapping == MAP_FAILED) abort();
    close(fd);
    offset_s = mapping;
    libc_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t id, struct timespec *now) {
    // Another library's constructor may run first.
    if (!libc_clock_gettime) return syscall(SYS_clock_gettime, id, now);
    if (libc_clock_gettime(id, now) != 0) return -1;
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) now->tv_sec += atomic_load(offset_s);
    return 0;
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    int mode = has_mode ? va_arg(rest, int) : 0;
    va_end(rest);
    if (strcmp(path, "/proc/sys/kernel/random/boot_id") == 0 && access(BOOT_ID_FILE, R_OK) == 0) path = BOOT_ID_FILE;
    return openat(AT_FDCWD, path, flags, mode);
}
