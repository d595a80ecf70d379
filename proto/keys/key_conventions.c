/* The table of key_conventions.h, and its lookups, including those of gateway_keys.h. */
#include "proto/keys/key_conventions.h"

const struct key_convention *const key_conventions[] = {&etcd_key_convention, &redis_key_convention,
                                                        NULL};

const struct gateway_keys *gateway_keys_find(struct bytes key)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        /* This runs for every write, and the common prefix rules out nearly all keys. */
        size_t count = bytes_has_prefix(key, (*at)->prefix) ? (*at)->reserved_count : 0;
        for (size_t i = 0; i < count; i++) {
            if (bytes_has_prefix(key, (*at)->reserved[i].keys.start)) {
                return &(*at)->reserved[i];
            }
        }
    }
    return NULL;
}

const struct gateway_keys *gateway_keys_next(struct key_interval keys,
                                             const struct gateway_keys *previous)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        for (size_t i = 0; i < (*at)->reserved_count; i++) {
            const struct gateway_keys *reserved = &(*at)->reserved[i];
            if (previous == NULL && key_interval_overlaps(keys, reserved->keys)) {
                return reserved;
            }
            previous = reserved == previous ? NULL : previous;
        }
    }
    return NULL;
}

struct bytes key_conventions_split_key(struct bytes key)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        key = (*at)->split_key != NULL ? (*at)->split_key(key) : key;
    }
    return key;
}

struct bytes key_conventions_split_bound(struct bytes start, bool *needs_key)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        start = (*at)->split_bound != NULL ? (*at)->split_bound(start, needs_key) : start;
    }
    return start;
}

bool key_conventions_is_polled(struct bytes key)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        if ((*at)->is_polled != NULL && (*at)->is_polled(key)) {
            return true;
        }
    }
    return false;
}

const struct change_filter *key_conventions_filter(uint32_t number)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        for (size_t i = 0; i < (*at)->filter_count; i++) {
            if ((*at)->filters[i].number == number) {
                return &(*at)->filters[i];
            }
        }
    }
    return NULL;
}

const struct key_marking *key_conventions_marking(struct bytes key)
{
    for (const struct key_convention *const *at = key_conventions; *at != NULL; at++) {
        const struct key_marking *marking = (*at)->marking;
        size_t size = marking != NULL ? marking->keyspace_of(key).size : 0;
        if (size > 0 &&
            bytes_equal(bytes_of(key.data + size, key.size - size), marking->head_suffix)) {
            return marking;
        }
    }
    return NULL;
}
