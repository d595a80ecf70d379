/* The functions of messages.h that write single fields, so that results and Raft messages are not
 * copied again. */
#include "proto/messages/messages.h"

#include "proto/messages/wire.h"

/* The length of the results is not known before them, so it always takes four bytes, the last of
 * them in the place of the byte that precedes the results. Protobuf allows such padding. */
enum { RESULTS_LENGTH_BYTES = 4 };
static_assert(RESULTS_BYTES_MAX < 1U << RESULTS_LENGTH_BYTES * WIRE_VARINT_BITS);

void msg_batch_response_begin(uint64_t batch_id, struct buf *out)
{
    enum { THREE_BYTES_LONG = 1U << 2 * WIRE_VARINT_BITS };
    WIRE_APPEND(out, wire_put_number(w, MSG_BATCH_RESPONSE_BATCH_ID_FIELD, WIRE_VARINT, batch_id);
                wire_put_length(w, MSG_BATCH_RESPONSE_RESULTS_FIELD, THREE_BYTES_LONG););
}

void msg_batch_response_end(struct buf *out, size_t begun_size)
{
    size_t size = out->size - begun_size - 1;
    ASSERT_CMP(size, <=, RESULTS_BYTES_MAX);
    uint8_t *length = out->data + begun_size + 1 - RESULTS_LENGTH_BYTES;
    for (unsigned i = 0; i < RESULTS_LENGTH_BYTES; i++) {
        bool last = i == RESULTS_LENGTH_BYTES - 1;
        length[i] = (uint8_t)((size & (WIRE_VARINT_MORE - 1)) | (last ? 0 : WIRE_VARINT_MORE));
        size >>= WIRE_VARINT_BITS;
    }
}

void msg_batch_response_add_ages(struct buf *out, uint64_t applied_index, struct bytes change_ages)
{
    WIRE_APPEND(
        out, wire_put_number(w, MSG_BATCH_RESPONSE_APPLIED_INDEX_FIELD, WIRE_VARINT, applied_index);
        wire_put_bytes(w, MSG_BATCH_RESPONSE_CHANGE_AGES_FIELD, change_ages););
}

/* Writes the tag and the size of an element of Frame.messages, unless `at` is NULL. Returns their size. */
static size_t put_message_head(uint8_t *at, size_t size)
{
    struct wire_writer writer = {};
    writer.data = at;
    wire_put_length(&writer, MSG_FRAME_MESSAGES_FIELD, size);
    return writer.size;
}

struct msg_frame_place msg_frame_begin_message(struct buf *out, size_t size_max)
{
    struct msg_frame_place place = {.at = out->size, .head_size = put_message_head(NULL, size_max)};
    (void)buf_reserve(out, place.head_size + size_max);
    out->size += place.head_size;
    return place;
}

void msg_frame_end_message(struct buf *out, struct msg_frame_place place)
{
    uint8_t *head = out->data + place.at;
    size_t size = out->size - place.at - place.head_size;
    size_t head_size = put_message_head(head, size);
    ASSERT_CMP(head_size, <=, place.head_size);
    if (head_size < place.head_size) { /* much smaller than it might have been */
        memmove(head + head_size, head + place.head_size, size);
        out->size -= place.head_size - head_size;
    }
}

void msg_frame_append_echoes(struct buf *frame, uint64_t echo, uint64_t refused_echo)
{
    WIRE_APPEND(frame, wire_put_number(w, MSG_FRAME_USES_TICKETS_FIELD, WIRE_VARINT, 1);
                wire_put_number(w, MSG_FRAME_ECHO_FIELD, WIRE_FIXED64, echo);
                wire_put_number(w, MSG_FRAME_REFUSED_ECHO_FIELD, WIRE_FIXED64, refused_echo););
}

void msg_frame_append_ticket(struct buf *frame, uint64_t ticket)
{
    WIRE_APPEND(frame, wire_put_number(w, MSG_FRAME_TICKET_FIELD, WIRE_FIXED64, ticket););
}
