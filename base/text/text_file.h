/* Reads the small files that people write: config files, profiles, tokens, passwords and keys.
 *
 * A file may be a pipe. It may be UTF-8 with or without a byte order mark, or UTF-16 with one, and
 * its lines may end with LF, CRLF or CR. Thread-safe; logs nothing. */
#ifndef BASE_TEXT_TEXT_FILE_H
#define BASE_TEXT_TEXT_FILE_H

#include "base/bytes.h"
#include "base/error.h"

/* Replaces *out with the file's text, as text_file_decode returns it. On failure, *out is "" and
 * *reason is a static phrase. ERR_NOT_FOUND, ERR_DENIED, ERR_TOO_LARGE, ERR_IO, or ERR_INVALID if the
 * file is not text. */
int text_file_read(const char *path, size_t bytes_max, struct buf *out,
                   const char **reason) MUST_USE;
/* The same for a file with one line, such as a password. Removes the line ending. ERR_INVALID also
 * if the file is empty or has a second line. */
int text_file_read_line(const char *path, size_t bytes_max, struct buf *out,
                        const char **reason) MUST_USE;

/* The two steps of text_file_read, for a file that may also be binary. */

/* Appends the file to *out. Returns 0 or an errno value, EFBIG if it exceeds `bytes_max`. */
int text_file_read_bytes(const char *path, size_t bytes_max, struct buf *out);
/* Replaces *out with the text, with LF line endings and no byte order mark. A NUL follows it, and
 * is not part of its size. False, with "": the content has a NUL, or is invalid UTF-16. */
bool text_file_decode(struct bytes content, struct buf *out);

#endif
