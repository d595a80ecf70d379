/* See text_file.h. */
#include "backup/storage/text_file.h"

#include <errno.h>
#include <stdio.h>

int text_file_read(const char *path, size_t bytes_max, struct buf *out)
{
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return errno;
    }
    size_t size = fread(buf_reserve(out, bytes_max + 1), 1, bytes_max + 1, file);
    int error = ferror(file) ? errno : size > bytes_max ? EFBIG : 0;
    (void)fclose(file);
    out->size += error == 0 ? size : 0;
    return error;
}

char *text_file_decode(struct bytes content)
{
    bool big_endian = bytes_has_prefix(content, bytes_of_string("\xfe\xff"));
    bool utf16 = big_endian || bytes_has_prefix(content, bytes_of_string("\xff\xfe"));
    size_t start = utf16 ? 2 : bytes_has_prefix(content, bytes_of_string("\xef\xbb\xbf")) ? 3 : 0;
    size_t width = utf16 ? 2 : 1;
    uint8_t *text = mem_calloc(content.size + 1, 1);
    size_t size = 0;
    uint8_t previous = 0;
    for (size_t i = start; i + width <= content.size; i += width) {
        uint8_t byte = content.data[i + big_endian];
        if (byte == 0 || (utf16 && (byte > 127 || content.data[i + !big_endian] != 0))) {
            byte = '?';
        }
        if (byte != '\n' || previous != '\r') {
            text[size++] = byte == '\r' ? '\n' : byte;
        }
        previous = byte;
    }
    return (char *)text;
}
