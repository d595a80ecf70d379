/* See control.h. */
#include "server/host/control.h"

#include "base/flags/flags.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/socket.h>

enum { HEADER_WORDS = 3 };

int host_message_send(int socket, const char *verb, uint64_t group_id, uint64_t id,
                      char *const *arguments)
{
    struct buf text = {};
    buf_printf(&text, "%s%c%" PRIu64 "%c%" PRIu64 "%c", verb, 0, group_id, 0, id, 0);
    for (; *arguments != nullptr; arguments++) {
        buf_append(&text, *arguments, strlen(*arguments) + 1);
    }
    ssize_t size = send(socket, text.data, text.size, MSG_DONTWAIT | MSG_NOSIGNAL);
    buf_deinit(&text);
    return size < 0 ? ERR_UNAVAILABLE : 0;
}

static bool split(struct host_message *message)
{
    const struct buf *text = &message->text;
    if (text->data[text->size - 1] != '\0') {
        return false;
    }
    char *header[HEADER_WORDS];
    size_t count = 0;
    for (size_t offset = 0; offset < text->size; count++) {
        char *word = (char *)text->data + offset;
        if (count < HEADER_WORDS) {
            header[count] = word;
        } else {
            ARRAY_PUSH(&message->arguments, word);
        }
        offset += strlen(word) + 1;
    }
    ARRAY_PUSH(&message->arguments, (char *)nullptr);
    message->arguments.count--;
    message->verb = header[0];
    return count >= HEADER_WORDS && parse_uint(header[1], &message->group_id) == 0 &&
           parse_uint(header[2], &message->id) == 0;
}

int host_message_receive(int socket, struct host_message *out)
{
    *out = (struct host_message){};
    ssize_t size = recv(socket, nullptr, 0, MSG_DONTWAIT | MSG_PEEK | MSG_TRUNC);
    if (size <= 0) {
        return size < 0 && errno == EAGAIN ? ERR_NOT_FOUND : ERR_UNAVAILABLE;
    }
    bool is_whole =
        recv(socket, buf_reserve(&out->text, (size_t)size), (size_t)size, MSG_DONTWAIT) == size;
    out->text.size = (size_t)size;
    if (!is_whole || !split(out)) {
        host_message_deinit(out);
        return ERR_PROTOCOL;
    }
    return 0;
}

void host_message_deinit(struct host_message *message)
{
    ARRAY_DEINIT(&message->arguments);
    buf_deinit(&message->text);
}
