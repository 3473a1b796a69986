/* Delays fsync and fdatasync, if it is preloaded. The file $SLOW_DISK holds "MILLISECONDS START_OF_PATH". */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 50 };

static void delay(int descriptor) {
    char link[64], path[1024] = {0}, start[1024];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0) return;
    for (int waited = 0, wanted;; waited += STEP_MS) {
        FILE *order = fopen(getenv("SLOW_DISK"), "r");
        if (!order) return;
        int fields = fscanf(order, "%d %1023s", &wanted, start);
        fclose(order);
        if (fields != 2 || strncmp(path, start, strlen(start)) || waited >= wanted) return;
        usleep(STEP_MS * 1000);
    }
}

int fsync(int descriptor) {
    delay(descriptor);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(descriptor);
}

int fdatasync(int descriptor) {
    delay(descriptor);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(descriptor);
}

/* Refuses the kernel's asynchronous I/O, because its syncs would pass by the functions above. */
long syscall(long number, ...) {
    static long (*next)(long, ...);
    long words[6];
    va_list arguments;
    if (number == SYS_io_setup) {
        errno = ENOSYS;
        return -1;
    }
    va_start(arguments, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(arguments, long);
    va_end(arguments);
    if (!next) next = dlsym(RTLD_NEXT, "syscall");
    return next(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
