/* Small local files that operators write: key files, tokens and AWS profiles. */
#ifndef BACKUP_STORAGE_TEXT_FILE_H
#define BACKUP_STORAGE_TEXT_FILE_H

#include "base/bytes.h"

/* Appends the file to *out. Returns 0 or an errno value, EFBIG if it exceeds `bytes_max`. */
int text_file_read(const char *path, size_t bytes_max, struct buf *out);

/* gives the content as a string with LF line endings and no byte order mark. It may be UTF-8, or
 * UTF-16 with a byte order mark. NUL, and UTF-16 characters outside ASCII, become '?'. */
char *text_file_decode(struct bytes content);

#endif
