/* The key convention of the etcd gateway. Its mark is `is_rewound` (rows.h). */
#include "proto/etcd/prefix.h"
#include "proto/keys/key_conventions.h"

/* clang-format off */
#define ALL_KEYS {KEY_LITERAL(ETCD_ALL_KEYSPACES), KEY_LITERAL("etcd:|")}
/* clang-format on */

static const struct gateway_keys reserved = {
    ALL_KEYS, "keys that start with 'etcd:{' belong to the etcd gateway: use an etcd client, "
              "'shardctl etcd' or 'shardctl restore'"};

static struct bytes keyspace_of(struct bytes key)
{
    size_t name_size = etcd_keyspace_of(key).size;
    return bytes_of(key.data, name_size > 0 ? strlen(ETCD_ALL_KEYSPACES "}") + name_size : 0);
}

static bool mark(struct bytes value, struct buf *out)
{
    struct etcd_head head;
    if (!etcd_head_decode(value, &head)) {
        return false;
    }
    head.is_rewound = true;
    etcd_head_encode(&head, out);
    return true;
}

/* A gateway acts on the mark by starting a new epoch. */
static bool keeps_mark(struct bytes stored, struct bytes next)
{
    struct etcd_head old_head;
    struct etcd_head new_head;
    return etcd_head_decode(stored, &old_head) && old_head.is_rewound &&
           etcd_head_decode(next, &new_head) && old_head.epoch == new_head.epoch;
}

const struct key_convention etcd_key_convention = {
    .prefix = KEY_LITERAL(ETCD_ALL_KEYSPACES),
    .reserved = &reserved,
    .reserved_count = 1,
    .marking = &(const struct key_marking){.keys = ALL_KEYS,
                                           .keyspace_of = keyspace_of,
                                           .head_suffix = {(const uint8_t[]){ETCD_ROW_HEAD}, 1},
                                           .mark = mark,
                                           .keeps_mark = keeps_mark},
};
