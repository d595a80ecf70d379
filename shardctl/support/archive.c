/* See archive.h. The format is POSIX ustar. */
#include "shardctl/support/archive.h"

#include <assert.h>
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <tar.h>
#include <time.h>
#include <unistd.h>
#include <zlib.h>

enum { BLOCK_BYTES = 512 };

struct archive {
    gzFile file;
    int write_errno;
};

struct header {
    char name[100], mode[8], uid[8], gid[8], size[12], mtime[12], checksum[8], type, link[100];
    char magic[6], version[2], user[32], group[32], major[8], minor[8], prefix[155], padding[12];
};
static_assert(sizeof(struct header) == BLOCK_BYTES, "a header is one block");

static const char zeros[2 * BLOCK_BYTES];

struct archive *archive_open(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return NULL;
    }
    gzFile file = gzdopen(fd, "wb");
    if (file == NULL) {
        (void)close(fd);
        return NULL;
    }
    struct archive *archive = mem_calloc(1, sizeof(*archive));
    archive->file = file;
    return archive;
}

static void put(struct archive *archive, const void *data, size_t size)
{
    if (archive->write_errno == 0 && gzfwrite(data, 1, size, archive->file) != size) {
        archive->write_errno = errno != 0 ? errno : EIO;
    }
}

/* `out` is zeroed. */
static void copy_name(char *out, size_t size, const char *name)
{
    for (size_t i = 0; name[i] != '\0' && i + 1 < size; i++) {
        bool is_safe = isalnum((unsigned char)name[i]) || (i > 0 && strchr(".-", name[i]) != NULL);
        out[i] = (char)(is_safe ? name[i] : '_');
    }
}

void archive_add(struct archive *archive, const char *dir, const char *name, struct bytes contents)
{
    struct header header = {.mode = "0000600",
                            .uid = "0000000",
                            .gid = "0000000",
                            .type = REGTYPE,
                            .magic = TMAGIC,
                            .version = {'0', '0'},
                            .prefix = "support-bundle"};
    if (dir[0] != '\0') {
        size_t used = strlen(header.prefix);
        header.prefix[used++] = '/';
        copy_name(header.prefix + used, sizeof(header.prefix) - used, dir);
    }
    copy_name(header.name, sizeof(header.name), name);
    (void)snprintf(header.size, sizeof(header.size), "%011o", (unsigned)contents.size);
    (void)snprintf(header.mtime, sizeof(header.mtime), "%011o", (unsigned)time(NULL));
    memset(header.checksum, ' ', sizeof(header.checksum));
    unsigned sum = 0;
    for (size_t i = 0; i < sizeof(header); i++) {
        sum += ((const unsigned char *)&header)[i];
    }
    (void)snprintf(header.checksum, sizeof(header.checksum), "%06o", sum & 0777777);
    put(archive, &header, sizeof(header));
    put(archive, contents.data, contents.size);
    put(archive, zeros, (BLOCK_BYTES - contents.size % BLOCK_BYTES) % BLOCK_BYTES);
}

int archive_close(struct archive *archive)
{
    put(archive, zeros, sizeof(zeros));
    int result = archive->write_errno;
    if (gzclose(archive->file) != Z_OK && result == 0) {
        result = errno != 0 ? errno : EIO;
    }
    free(archive);
    return result;
}
