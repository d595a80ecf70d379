/* See terminal.h. The lock of each stream protects its filter. */
#include "base/terminal/terminal.h"

#include "base/assert.h"
#include "base/terminal/escape.h"
#include "base/text/utf8.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

struct filter {
    int fd;
    struct buf input; /* between writes: the start of a character that stdio may have split */
};

static struct filter stdout_filter = {.fd = STDOUT_FILENO};
static struct filter stderr_filter = {.fd = STDERR_FILENO};
static bool stdout_is_terminal;

static bool write_all(int fd, struct bytes bytes)
{
    for (size_t at = 0; at < bytes.size;) {
        ssize_t written = write(fd, bytes.data + at, bytes.size - at);
        if (written < 0 && errno != EINTR) {
            return false;
        }
        at += written > 0 ? (size_t)written : 0;
    }
    return true;
}

static bool may_be_split_character(struct bytes rest)
{
    bool may_be = rest.size < UTF8_BYTES_MAX && rest.data[0] >= 0xc2;
    for (size_t i = 1; may_be && i < rest.size; i++) {
        may_be = (rest.data[i] & 0xc0) == 0x80;
    }
    return may_be;
}

static ssize_t write_filtered(void *cookie, const char *data, size_t size)
{
    struct filter *filter = cookie;
    struct buf *input = &filter->input;
    struct buf output = {0};
    size_t at = 0;
    buf_append(input, data, size);
    while (at < input->size) {
        struct bytes rest = bytes_of(input->data + at, input->size - at);
        struct escaped next = escape_character(rest);
        if (next.is_changed && next.input_size == 1 && may_be_split_character(rest)) {
            memmove(input->data, rest.data, rest.size);
            break;
        }
        if (rest.data[0] == '\n' || rest.data[0] == '\t') {
            buf_append(&output, rest.data, 1);
        } else {
            /* DEL is the only ASCII control character that JSON output may contain. */
            buf_printf(&output, "%s", rest.data[0] == 0x7f ? "\\u007f" : next.text);
        }
        at += next.input_size;
    }
    input->size -= at;
    bool written = write_all(filter->fd, buf_view(&output));
    buf_deinit(&output);
    return written ? (ssize_t)size : 0;
}

static FILE *open_filtered(struct filter *filter, int buffering)
{
    FILE *stream = fopencookie(filter, "w", (cookie_io_functions_t){.write = write_filtered});
    ASSERT(stream != NULL);
    (void)setvbuf(stream, NULL, buffering, 0);
    return stream;
}

void terminal_filter_output(void)
{
    stderr = open_filtered(&stderr_filter, _IONBF);
    stdout_is_terminal = isatty(STDOUT_FILENO) != 0;
    if (stdout_is_terminal) {
        stdout = open_filtered(&stdout_filter, _IOLBF);
    }
}

void terminal_control(int fd, const char *sequence)
{
    (void)fflush(fd == STDOUT_FILENO ? stdout : stderr);
    (void)write_all(fd, bytes_of_string(sequence));
}

void terminal_erase_line(void)
{
    if (isatty(STDERR_FILENO)) {
        terminal_control(STDERR_FILENO, "\r\033[K");
    }
}

void terminal_print_field(struct bytes field)
{
    struct buf escaped = {0};
    if (stdout_is_terminal) {
        escape_append(&escaped, field);
        field = buf_view(&escaped);
    }
    if (field.size > 0) {
        (void)fwrite(field.data, 1, field.size, stdout);
    }
    buf_deinit(&escaped);
}
