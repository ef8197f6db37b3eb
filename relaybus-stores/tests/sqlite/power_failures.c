// Replaces the C library's syncs in a test process. A sync copies the file to `<name>.synced`, which is what a power
// failure would leave of it, and appends one byte to the file that `SYNCS` names.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

int fsync(int file) {
    char link[64], path[4096] = {};
    struct stat status;
    off_t offset = 0;
    int counter = open(getenv("SYNCS"), O_WRONLY | O_CREAT | O_APPEND, 0600);
    if (write(counter, "s", 1) != 1 || close(counter) || fstat(file, &status)) abort();
    if (!S_ISREG(status.st_mode)) return 0;

    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - sizeof ".synced") < 0) abort();
    int copy = open(strcat(path, ".synced"), O_WRONLY | O_CREAT, 0600);
    if (sendfile(copy, file, &offset, status.st_size) < 0 || ftruncate(copy, offset)) abort();
    return close(copy);
}

int fdatasync(int file) { return fsync(file); }
