/* Injects disk faults into a process through LD_PRELOAD. disk.py is the other half.
 *
 * Only regular files on the file system of $SHIM_DISK are affected. Before each write, the bytes
 * that it replaces are appended to $SHIM_STATE/<inode>.undo, and a successful sync deletes that
 * log. After a kill, the log therefore describes all writes that a power loss could revert. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum sync_mode { SYNC_SUCCEEDS, SYNC_FAILS, SYNC_KILLS };

/* The contents of $SHIM_STATE/control, which the harness changes while the process runs. */
struct control {
    int64_t sync_delay_us;
    int64_t sync_mode;
};

/* A record of the undo log. `saved` bytes of previous content follow it. */
struct undo_record {
    int64_t offset, length, file_size, saved;
};

static volatile struct control *control;
static const char *state_directory;
static dev_t disk;

__attribute__((constructor)) static void initialise(void) {
    char path[PATH_MAX];
    struct stat status;
    const char *disk_path = getenv("SHIM_DISK");
    state_directory = getenv("SHIM_STATE");
    if (!state_directory || !disk_path || stat(disk_path, &status)) abort();
    disk = status.st_dev;
    snprintf(path, sizeof path, "%s/control", state_directory);
    int fd = open(path, O_RDONLY);
    control = mmap(NULL, sizeof *control, PROT_READ, MAP_SHARED, fd, 0);
    if (control == MAP_FAILED) abort();
    close(fd);
}

/* Returns whether `fd` is a file on the disk. If so, fills in its status and its log's path. */
static bool is_on_disk(int fd, struct stat *status, char log_path[PATH_MAX]) {
    if (!control || fstat(fd, status) || !S_ISREG(status->st_mode) || status->st_dev != disk) {
        return false;
    }
    snprintf(log_path, PATH_MAX, "%s/%ju.undo", state_directory, (uintmax_t)status->st_ino);
    return true;
}

/* Logs what a write is about to replace. A negative `offset` stands for the file position. */
static void log_write(int fd, int64_t offset, size_t length) {
    struct stat status;
    char log_path[PATH_MAX];
    if (!is_on_disk(fd, &status, log_path)) return;
    if (offset < 0) {
        offset = fcntl(fd, F_GETFL) & O_APPEND ? status.st_size : lseek(fd, 0, SEEK_CUR);
    }
    char *previous = malloc(length + 1);
    ssize_t saved = pread(fd, previous, length, offset);
    struct undo_record record = {offset, length, status.st_size, saved < 0 ? 0 : saved};
    struct iovec parts[] = {{&record, sizeof record}, {previous, record.saved}};
    int log = open(log_path, O_WRONLY | O_APPEND | O_CREAT, 0600);
    if (writev(log, parts, 2) < 0) abort();
    close(log);
    free(previous);
}

ssize_t write(int fd, const void *data, size_t length) {
    log_write(fd, -1, length);
    return syscall(SYS_write, fd, data, length);
}

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset) {
    log_write(fd, offset, length);
    return syscall(SYS_pwrite64, fd, data, length, offset);
}

ssize_t pwrite(int fd, const void *data, size_t length, off_t offset) {
    return pwrite64(fd, data, length, offset);
}

/* The disk is a tmpfs, so there is nothing to flush. */
int fsync(int fd) {
    struct stat status;
    char log_path[PATH_MAX];
    if (!is_on_disk(fd, &status, log_path)) return 0;
    if (control->sync_delay_us) usleep(control->sync_delay_us);
    switch (control->sync_mode) {
    case SYNC_FAILS:
        errno = EIO;
        return -1;
    case SYNC_KILLS:
        /* Gives other threads the time to send something that is not yet durable. */
        usleep(200000);
        kill(getpid(), SIGKILL);
        for (;;) pause();
    default:
        unlink(log_path);
        return 0;
    }
}

int fdatasync(int fd) { return fsync(fd); }
