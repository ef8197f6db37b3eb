// Replaces the C library's syncs in a test process, so that each takes 2 ms on any disk.
#define _GNU_SOURCE
#include <unistd.h>

int fsync(int) { return usleep(2000), 0; }

int fdatasync(int file) { return fsync(file); }
