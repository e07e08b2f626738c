/* deadly.so: ends the process when it writes a certain text to a certain file, for tests that run the real binary under
 * LD_PRELOAD. So an entry of the log that puts the text into the database is one that no node survives.
 *
 *   DEADLY_TEXT  the text
 *   DEADLY_PATH  a piece of the file's path
 *
 * Without a text, it ends the process in the middle of the first write that goes back into the file.
 *
 *   DEADLY_TRUNCATE  if 1, the rest of the file is lost then
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

static void look(int fd, const void *data, size_t size, off64_t at) {
    static off64_t end;
    const char *text = getenv("DEADLY_TEXT"), *piece = getenv("DEADLY_PATH");
    if (!piece || (text && !memmem(data, size, text, strlen(text)))) return;
    char link[64], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, path, sizeof path - 1);
    if (n < 0) return;
    path[n] = 0;
    if (!strstr(path, piece)) return;
    if (!text) {
        if (at == 0 || at >= end) {
            end = at + size;
            return;
        }
        if (lseek(fd, at, SEEK_SET) < 0 || write(fd, data, size / 2) < 0) abort();
        const char *truncates = getenv("DEADLY_TRUNCATE");
        if (truncates && *truncates == '1' && ftruncate(fd, at + size / 2) < 0) abort();
    }
    raise(SIGKILL);
}

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

ssize_t pwrite(int fd, const void *data, size_t size, off_t at) {
    REAL(pwrite);
    look(fd, data, size, at);
    return real(fd, data, size, at);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) {
    REAL(pwrite64);
    look(fd, data, size, at);
    return real(fd, data, size, at);
}
