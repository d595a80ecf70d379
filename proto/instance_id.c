/* See instance_id.h. */
#include "proto/instance_id.h"

#include "proto/messages/messages.h"
#include "proto/messages/wire.h"

enum { INSTANCE_ID_FIELD = MSG_BATCH_REQUEST_INSTANCE_ID_FIELD }; /* the same in every request */

void instance_id_append(struct buf *request, uint64_t instance_id)
{
    if (instance_id != 0) {
        WIRE_APPEND(request, wire_put_number(w, INSTANCE_ID_FIELD, WIRE_FIXED64, instance_id););
    }
}

uint64_t instance_id_of_request(struct bytes request)
{
    WIRE_READER(r, request);
    uint64_t instance_id = 0;
    while (wire_next(r)) {
        if (r->field == INSTANCE_ID_FIELD && r->type == WIRE_FIXED64) {
            instance_id = r->number;
        }
    }
    return r->error != 0 ? 0 : instance_id;
}
