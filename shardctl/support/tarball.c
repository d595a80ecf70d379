/* See tarball.h. The format is POSIX ustar. */
#include "shardctl/support/tarball.h"

#include "base/assert.h"

#include <archive.h>
#include <archive_entry.h>
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { OWNER_ONLY = 0600, NAME_BYTES_MAX = 99 /* so that ustar can store every path */ };

struct tarball {
    struct archive *writer;
    int fd;
    int write_errno;
};

static void check(struct tarball *tarball, bool succeeded)
{
    if (!succeeded && tarball->write_errno == 0) {
        int number = archive_errno(tarball->writer);
        tarball->write_errno = number > 0 ? number : EIO;
    }
}

struct tarball *tarball_open(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, OWNER_ONLY);
    if (fd < 0) {
        return NULL;
    }
    struct tarball tarball = {.writer = archive_write_new(), .fd = fd};
    ASSERT(tarball.writer != NULL);
    /* A libarchive without zlib returns ARCHIVE_WARN, and would run gzip once it is opened. */
    check(&tarball, archive_write_add_filter_gzip(tarball.writer) == ARCHIVE_OK &&
                        archive_write_set_format_ustar(tarball.writer) == ARCHIVE_OK &&
                        archive_write_open_fd(tarball.writer, fd) == ARCHIVE_OK);
    return mem_dup(&tarball, sizeof(tarball));
}

static void append_name(struct buf *path, const char *name)
{
    for (size_t i = 0; name[i] != '\0' && i < NAME_BYTES_MAX; i++) {
        bool is_safe = isalnum((unsigned char)name[i]) || (i > 0 && strchr(".-", name[i]) != NULL);
        buf_printf(path, "%s%c", i == 0 ? "/" : "", is_safe ? name[i] : '_');
    }
}

void tarball_add(struct tarball *tarball, const char *dir, const char *name, struct bytes contents)
{
    struct buf path = {0};
    buf_printf(&path, "support-bundle");
    append_name(&path, dir);
    append_name(&path, name);
    struct archive_entry *entry = archive_entry_new();
    ASSERT(entry != NULL);
    archive_entry_set_pathname(entry, (const char *)path.data);
    archive_entry_set_mode(entry, AE_IFREG | OWNER_ONLY);
    archive_entry_set_size(entry, (la_int64_t)contents.size);
    archive_entry_set_mtime(entry, time(NULL), 0);
    check(tarball, archive_write_header(tarball->writer, entry) == ARCHIVE_OK &&
                       archive_write_data(tarball->writer, contents.data, contents.size) >= 0);
    archive_entry_free(entry);
    buf_deinit(&path);
}

int tarball_close(struct tarball *tarball)
{
    check(tarball, archive_write_close(tarball->writer) == ARCHIVE_OK);
    (void)archive_write_free(tarball->writer);
    int result = tarball->write_errno;
    if (close(tarball->fd) != 0 && result == 0) {
        result = errno;
    }
    free(tarball);
    return result;
}
