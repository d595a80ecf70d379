/* See text_file.h. */
#include "base/text/text_file.h"

#include <errno.h>
#include <iconv.h>
#include <stdio.h>
#include <string.h>

int text_file_read_bytes(const char *path, size_t bytes_max, struct buf *out)
{
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return errno;
    }
    (void)setvbuf(file, NULL, _IONBF, 0); /* a buffer would keep a copy of a secret */
    size_t size = fread(buf_reserve(out, bytes_max + 1), 1, bytes_max + 1, file);
    int error = ferror(file) ? errno : size > bytes_max ? EFBIG : 0;
    (void)fclose(file);
    out->size += error == 0 ? size : 0;
    return error;
}

static bool append_utf16(struct bytes content, struct buf *out)
{
    iconv_t converter = iconv_open("UTF-8", "UTF-16");
    if ((intptr_t)converter == -1) {
        return false;
    }
    char *from = (char *)content.data;
    size_t capacity = 2 * content.size;
    size_t free_bytes = capacity;
    char *to = (char *)buf_reserve(out, capacity + 1);
    bool is_valid = iconv(converter, &from, &content.size, &to, &free_bytes) == 0;
    out->size += capacity - free_bytes;
    (void)iconv_close(converter);
    return is_valid;
}

bool text_file_decode(struct bytes content, struct buf *out)
{
    bool is_text = true;
    buf_clear(out);
    (void)buf_reserve(out, content.size + 1);
    if (bytes_has_prefix(content, bytes_of_string("\xff\xfe")) ||
        bytes_has_prefix(content, bytes_of_string("\xfe\xff"))) {
        is_text = append_utf16(content, out);
    } else {
        buf_append_bytes(out, content);
    }
    is_text = is_text && memchr(out->data, '\0', out->size) == NULL;
    size_t start = bytes_has_prefix(buf_view(out), bytes_of_string("\xef\xbb\xbf")) ? 3 : 0;
    size_t size = 0;
    uint8_t previous = 0;
    for (size_t i = start; is_text && i < out->size; i++) {
        uint8_t byte = out->data[i];
        if (byte != '\n' || previous != '\r') {
            out->data[size++] = byte == '\r' ? '\n' : byte;
        }
        previous = byte;
    }
    explicit_bzero(out->data + size, out->size - size + 1);
    out->size = size;
    return is_text;
}

static int explain(int number, const char *path, const char **reason)
{
    switch (number) {
    case ENOENT:
    case ENOTDIR:
        *reason =
            path[0] == '~' ? "not found; '~' is not expanded, so write the full path" : "not found";
        return ERR_NOT_FOUND;
    case EACCES:
        *reason = "permission denied";
        return ERR_DENIED;
    case EFBIG:
        *reason = "the file is too large";
        return ERR_TOO_LARGE;
    default:
        *reason = strerror(number);
        return ERR_IO;
    }
}

int text_file_read(const char *path, size_t bytes_max, struct buf *out, const char **reason)
{
    struct buf content = {0};
    int number = text_file_read_bytes(path, bytes_max, &content);
    int error = number != 0 ? explain(number, path, reason) : 0;
    if (!text_file_decode(buf_view(&content), out)) {
        *reason = "not a text file in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8";
        error = ERR_INVALID;
    }
    if (content.size > 0) {
        explicit_bzero(content.data, content.size);
    }
    buf_deinit(&content);
    return error;
}

int text_file_read_line(const char *path, size_t bytes_max, struct buf *out, const char **reason)
{
    int error = text_file_read(path, bytes_max, out, reason);
    while (out->size > 0 && out->data[out->size - 1] == '\n') {
        out->data[--out->size] = '\0';
    }
    if (error == 0 && (out->size == 0 || memchr(out->data, '\n', out->size) != NULL)) {
        *reason = out->size == 0 ? "the file is empty" : "the file has more than one line";
        explicit_bzero(out->data, out->size);
        buf_clear(out);
        error = ERR_INVALID;
    }
    return error;
}
