#include "proto/ranges/scan/scan_bounds.h"

#include "base/mutant.h"
#include "proto/limits.h"

#include <string.h>

void scan_bounds_key_before(struct bytes key, struct buf *out)
{
    buf_clear(out);
    if (key.size == 0) {
        return;
    }
    (void)buf_reserve(out, KEY_BYTES_MAX);
    buf_append_bytes(out, key);
    if (out->data[out->size - 1] == 0) {
        out->size--;
        return;
    }
    out->data[out->size - 1]--;
    size_t more = KEY_BYTES_MAX - out->size;
    memset(buf_reserve(out, more), 0xff, more);
    out->size += MUTANT(scan_starts_early) ? 0 : more;
}

struct key_interval scan_bounds_after(struct key_interval keys, struct bytes after,
                                      struct buf *storage)
{
    if (after.size == 0 || bytes_compare(after, keys.start) < 0) {
        return keys;
    }
    if (after.size < KEY_BYTES_MAX) {
        buf_clear(storage);
        buf_append_bytes(storage, after);
        put_u8(storage, 0);
        keys.start = buf_view(storage);
    } else {
        keys.start = key_interval_of_prefix(after, storage).end;
    }
    return keys.start.size > 0 ? keys : KEY_INTERVAL_NONE;
}
