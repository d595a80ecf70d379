#include "gateway/redis/server/commands/caller.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { LABEL_BYTES_MAX = 4096 };

struct redis_connection *call_connection(struct call *call)
{
    if (call->session->connection == NULL) {
        reply_error(call->reply, "ERR the connection is closed");
    }
    return call->session->connection;
}

bool call_set_label(struct call *call, char **label, struct bytes value, const char *subject)
{
    if (value.size > LABEL_BYTES_MAX) {
        reply_error(call->reply, "ERR %s cannot exceed %d bytes.", subject, LABEL_BYTES_MAX);
        return false;
    }
    for (size_t i = 0; i < value.size; i++) {
        if (!isgraph(value.data[i])) {
            reply_error(call->reply,
                        "ERR %s cannot contain spaces, newlines or special characters.", subject);
            return false;
        }
    }
    free(*label);
    *label = value.size > 0 ? memcpy(mem_calloc(value.size + 1, 1), value.data, value.size) : NULL;
    return true;
}
