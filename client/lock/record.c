#include "client/lock/record.h"

#include "base/rng.h"
#include "client/shardkv.h"
#include "proto/keys/lock_key.h"

#include <stdio.h>

int lock_key_encode(struct bytes name, struct buf *key, char *why, size_t why_size)
{
    const struct bytes suffix = bytes_of_string(LOCK_KEY_SUFFIX);
    if (name.data == NULL || name.size == 0) {
        (void)snprintf(why, why_size, "the lock's name is empty");
        return SKV_INVALID;
    }
    if (name.size > SKV_KEY_BYTES_MAX - suffix.size) {
        (void)snprintf(why, why_size, "the lock's name has %zu bytes, but the maximum is %zu",
                       name.size, SKV_KEY_BYTES_MAX - suffix.size);
        return SKV_TOO_LARGE;
    }
    buf_append_bytes(key, name);
    buf_append_bytes(key, suffix);
    return SKV_OK;
}

void lock_record_encode(const struct lock_record *record, struct buf *out)
{
    buf_clear(out);
    buf_append_bytes(out, record->owner);
    buf_printf(out, " %llu ", (unsigned long long)record->token);
    buf_append_bytes(out, record->value);
}

static bool is_digit(uint8_t byte)
{
    return byte >= '0' && byte <= '9';
}

bool lock_record_decode(struct bytes stored, struct lock_record *out)
{
    const size_t token_at = LOCK_OWNER_BYTES + 1;
    if (stored.size < token_at || stored.data[LOCK_OWNER_BYTES] != ' ' ||
        !lock_ids_are_valid(bytes_of(stored.data, LOCK_OWNER_BYTES))) {
        return false;
    }
    uint64_t token = 0;
    size_t at = token_at;
    for (; at < stored.size && is_digit(stored.data[at]); at++) {
        uint64_t digit = (uint64_t)stored.data[at] - '0';
        if (token > (UINT64_MAX - digit) / 10) {
            return false;
        }
        token = token * 10 + digit;
    }
    if (at == token_at || at == stored.size || stored.data[at] != ' ') {
        return false;
    }
    *out = (struct lock_record){.owner = bytes_of(stored.data, LOCK_OWNER_BYTES),
                                .token = token,
                                .value = bytes_of(stored.data + at + 1, stored.size - at - 1)};
    return true;
}

void lock_queue_key_encode(struct bytes lock_key, struct buf *out)
{
    if (2 * (lock_key.size + sizeof("{" LOCK_KEY_SUFFIX) - 1) + LOCK_OWNER_BYTES <=
        SKV_KEY_BYTES_MAX) {
        buf_append_bytes(out, lock_key);
        buf_append(out, "{", 1);
        buf_append_bytes(out, lock_key);
        buf_printf(out, "}" LOCK_KEY_SUFFIX);
    }
}

void lock_id_append_random(struct buf *out)
{
    buf_printf(out, "%016llx%016llx", (unsigned long long)rng_seed_from_system(),
               (unsigned long long)rng_seed_from_system());
}

bool lock_ids_are_valid(struct bytes ids)
{
    /* A queue is long and its digits are random, so a branch for each would be slow. */
    size_t digit_count = 0;
    for (size_t i = 0; i < ids.size; i++) {
        digit_count += is_digit(ids.data[i]);
        digit_count += (uint8_t)(ids.data[i] - 'a') <= 'f' - 'a';
    }
    return digit_count == ids.size && ids.size % LOCK_OWNER_BYTES == 0;
}

size_t lock_ids_find(struct bytes ids, struct bytes run)
{
    for (size_t at = 0; at + run.size <= ids.size; at += LOCK_OWNER_BYTES) {
        if (bytes_equal(bytes_of(ids.data + at, run.size), run)) {
            return at;
        }
    }
    return ids.size;
}
