#include "gateway/redis/server/receipts.h"

void receipts_add(struct receipts *receipts, struct popped *popped, size_t unsent_bytes)
{
    const struct receipt receipt = {.popped = popped,
                                    .end = receipts->written_bytes + unsent_bytes};
    ARRAY_PUSH(&receipts->open, receipt);
}

void receipts_note_write(struct receipts *receipts, size_t size, uint64_t wire_offset)
{
    receipts->written_bytes += size;
    for (size_t i = 0; i < receipts->open.count; i++) {
        struct receipt *receipt = &receipts->open.items[i];
        if (receipt->end > receipts->written_bytes) {
            return;
        }
        if (!receipt->is_written) {
            receipt->is_written = true;
            receipt->wire_offset = wire_offset;
        }
    }
}

static void forget_acknowledged(struct receipts *receipts, const struct client_socket *socket)
{
    if (receipts->open.count == 0 || !receipts->open.items->is_written) {
        return;
    }
    uint64_t acknowledged = client_socket_acknowledged_bytes(socket);
    while (receipts->open.count > 0 && receipts->open.items->is_written &&
           acknowledged > receipts->open.items->wire_offset) {
        popped_discard(receipts->open.items->popped);
        ARRAY_REMOVE(&receipts->open, 0);
    }
}

bool receipts_poll(struct receipts *receipts, const struct client_socket *socket)
{
    forget_acknowledged(receipts, socket);
    return receipts->open.count > 0 && !client_socket_is_dead(socket);
}

void receipts_close(struct receipts *receipts, const struct client_socket *socket)
{
    /* In this order, no acknowledgement can arrive between the two checks. */
    bool was_refused = receipts->open.count > 0 && socket->ended && client_socket_is_dead(socket);
    forget_acknowledged(receipts, socket);
    struct popped *unreceived = NULL;
    for (size_t i = 0; i < receipts->open.count; i++) {
        struct receipt *receipt = &receipts->open.items[i];
        if (!receipt->is_written || was_refused) {
            popped_move(&unreceived, &receipt->popped);
        }
        popped_discard(receipt->popped);
    }
    if (unreceived != NULL) {
        popped_put_back(unreceived);
    }
    ARRAY_DEINIT(&receipts->open);
}
