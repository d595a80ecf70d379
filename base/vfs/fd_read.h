/* Reads from temporary files, which are opened without a vfs. */
#ifndef BASE_FD_READ_H
#define BASE_FD_READ_H

#include "base/error.h"

#include <stddef.h>
#include <stdint.h>

/* Reads exactly `size` bytes. ERR_CORRUPT: the file ends earlier. ERR_IO: errno says why. */
int fd_read_at(int fd, uint64_t offset, uint8_t *out, size_t size) MUST_USE;

#endif
