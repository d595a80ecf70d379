#include "gateway/redis/import/target/lane.h"

#include "base/codec.h"
#include "gateway/redis/storage/layout.h"

#include <stdio.h>
#include <string.h>

struct stored_lane stored_lane_get(struct tx *tx, unsigned number)
{
    char key[32];
    (void)snprintf(key, sizeof(key), "import:%u", number);
    struct stored_lane lane = {tx, .object = tx_get(tx, LAYOUT_FUNCTIONS, bytes_of_string(key))};
    struct reader reader = reader_of(lane.object->data);
    lane.stamp = get_bytes(&reader, get_u8(&reader));
    lane.checkpoint = get_bytes(&reader, reader_left(&reader));
    return lane;
}

void stored_lane_put(const struct stored_lane *lane)
{
    size_t size = 1 + lane->stamp.size + lane->checkpoint.size;
    if (lane->stamp.size == 0 || lane->stamp.size > IMPORT_STAMP_BYTES_MAX ||
        size > OBJECT_DATA_BYTES_MAX) {
        tx_abort(lane->tx, "ERR the stamp or the checkpoint has an invalid size");
    }
    uint8_t *data = tx_alloc(lane->tx, size);
    data[0] = (uint8_t)lane->stamp.size;
    memcpy(data + 1, lane->stamp.data, lane->stamp.size);
    if (lane->checkpoint.size > 0) {
        memcpy(data + 1 + lane->stamp.size, lane->checkpoint.data, lane->checkpoint.size);
    }
    object_reset(lane->object, OBJECT_STRING);
    lane->object->data = bytes_of(data, size);
}

void stored_lane_require(const struct stored_lane *lane, struct bytes stamp)
{
    if (stamp.size == 0 || !bytes_equal(lane->stamp, stamp)) {
        tx_abort(lane->tx, IMPORT_FENCED
                 "another import, IMPORT STOP or a restore has taken over the target");
    }
}
