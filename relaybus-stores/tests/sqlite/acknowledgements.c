// Replaces the C library's syncs with a slow disk that serves one at a time, and keeps what each has made durable. Sync
// number N copies the file to `<name>.N` when it begins, and appends a byte to the file `syncs` when it ends. If the file
// `fail` exists, the next sync deletes it and fails.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

int fsync(int file) {
    char link[64], path[4096] = {}, copy_path[4200];
    struct stat status;
    off_t offset = 0;
    if (unlink("fail") == 0) return errno = EIO, -1;
    int syncs = open("syncs", O_WRONLY | O_CREAT | O_APPEND, 0600);
    if (flock(syncs, LOCK_EX) || fstat(file, &status)) abort();
    if (S_ISREG(status.st_mode)) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        if (readlink(link, path, sizeof path - 1) < 0) abort();
        snprintf(copy_path, sizeof copy_path, "%s.%ld", path, (long)lseek(syncs, 0, SEEK_END) + 1);
        int copy = open(copy_path, O_WRONLY | O_CREAT, 0600);
        if (sendfile(copy, file, &offset, status.st_size) < 0 || close(copy)) abort();
        usleep(3000);
    }
    if (write(syncs, "s", 1) != 1) abort();
    return close(syncs);
}

int fdatasync(int file) { return fsync(file); }
