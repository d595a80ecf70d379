/* See forwarded.h. */
#include "server/auth/forwarded.h"

#include "proto/access.h"
#include "server/auth/servers.h"
#include <string.h>

/* Metadata is limited. The first matching name wins, so dropping the last ones grants nothing. */
enum { ENCODED_BYTES_MAX = 4096 };

static void append_name(struct buf *out, const char *name)
{
    size_t size = strlen(name);
    if (size > 0 && size < ROLES_NAME_BYTES_MAX && out->size < ENCODED_BYTES_MAX) {
        buf_append(out, name, size + 1);
    }
}

void forwarded_encode(const struct rpc_caller *caller, const struct certificate *certificate,
                      struct buf *out)
{
    put_u8(out, certificate != NULL);
    if (certificate != NULL) {
        certificate_id_encode(&certificate->id, out);
        put_varint(out, certificate->expires_ms);
        append_name(out, caller->common_name);
        bool has_names = caller->name_count > 0 && !servers_exclude(caller);
        for (size_t i = 0; has_names && i < caller->name_count; i++) {
            append_name(out, caller->names[i]);
        }
    }
}

bool forwarded_decode(struct bytes bytes, struct certificate *certificate, struct bytes *names)
{
    struct reader reader = reader_of(bytes);
    if (get_u8(&reader) != 1 || !certificate_id_decode(&reader, &certificate->id)) {
        return false;
    }
    certificate->expires_ms = get_varint(&reader);
    *names = get_bytes(&reader, reader_left(&reader));
    return !reader.failed && (names->size == 0 || names->data[names->size - 1] == '\0');
}
