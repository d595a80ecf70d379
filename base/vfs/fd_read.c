/* See fd_read.h. */
#include "base/vfs/fd_read.h"

#include <errno.h>
#include <unistd.h>

int fd_read_at(int fd, uint64_t offset, uint8_t *out, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t got = pread(fd, out + done, size - done, (off_t)(offset + done));
        if (got == 0 || (got < 0 && errno != EINTR)) {
            return got == 0 ? ERR_CORRUPT : ERR_IO;
        }
        done += got > 0 ? (size_t)got : 0;
    }
    return 0;
}
