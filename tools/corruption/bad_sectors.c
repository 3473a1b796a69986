/* If preloaded, fails each read of a regular file with EIO if the bytes contain MARKER, which the compiler defines.
 * A sector that is filled with markers is therefore unreadable until it is overwritten, as on a real disk. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#undef fread_unlocked
#define ORIGINAL(name) \
    static __typeof__(name) *original; \
    if (!original) original = dlsym(RTLD_NEXT, #name)

static ssize_t checked(int descriptor, const void *bytes, ssize_t size) {
    struct stat status;
    if (size <= 0 || !memmem(bytes, size, MARKER, sizeof MARKER - 1)) return size;
    if (fstat(descriptor, &status) || !S_ISREG(status.st_mode)) return size;
    errno = EIO;
    return -1;
}

ssize_t read(int descriptor, void *bytes, size_t size) {
    ORIGINAL(read);
    return checked(descriptor, bytes, original(descriptor, bytes, size));
}

ssize_t pread(int descriptor, void *bytes, size_t size, off_t position) {
    ORIGINAL(pread);
    return checked(descriptor, bytes, original(descriptor, bytes, size, position));
}

ssize_t pread64(int descriptor, void *bytes, size_t size, off64_t position) {
    ORIGINAL(pread64);
    return checked(descriptor, bytes, original(descriptor, bytes, size, position));
}

ssize_t preadv64v2(int descriptor, const struct iovec *buffers, int count, off64_t position, int flags) {
    ORIGINAL(preadv64v2);
    ssize_t size = original(descriptor, buffers, count, position, flags);
    return count == 1 ? checked(descriptor, buffers->iov_base, size) : size;
}

/* RocksDB reads its manifest and its log this way. It treats a short read without the EOF flag as an error. */
size_t fread_unlocked(void *bytes, size_t size, size_t count, FILE *file) {
    ORIGINAL(fread_unlocked);
    size_t items = original(bytes, size, count, file);
    if (checked(fileno(file), bytes, items * size) >= 0) return items;
    clearerr(file);
    return 0;
}
