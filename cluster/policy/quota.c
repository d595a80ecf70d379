/* See quota.h. */
#include "cluster/policy/quota.h"

#include "base/assert.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { USES_FORMAT = 1, USES_FORMAT_ALLOWANCES = 2 };

#define FAIL(error, ...) (snprintf(why, why_size, __VA_ARGS__), (error))

static int order(const struct quota *quota, const char *user, struct bytes prefix)
{
    int by_user = strcmp(quota->user, user);
    return by_user != 0 ? by_user : bytes_compare(quota_prefix(quota), prefix);
}

uint32_t quotas_slot(const struct quotas *quotas, const char *user, struct bytes prefix)
{
    uint32_t slot = 0;
    for (uint32_t end = quotas->count; slot < end;) {
        uint32_t middle = slot + (end - slot) / 2;
        if (order(&quotas->all[middle], user, prefix) < 0) {
            slot = middle + 1;
        } else {
            end = middle;
        }
    }
    return slot;
}

static bool name_it(struct quota *quota, struct bytes user, struct bytes prefix)
{
    *quota = (struct quota){.prefix_size = (uint16_t)prefix.size};
    if (user.size > 0) {
        memcpy(quota->user, user.data, user.size);
    }
    if (prefix.size > 0) {
        memcpy(quota->prefix, prefix.data, prefix.size);
    }
    return strlen(quota->user) == user.size && (user.size == 0 || prefix.size == 0);
}

void quotas_deinit(struct quotas *quotas)
{
    free(quotas->all);
    *quotas = (struct quotas){0};
}

struct quota *quotas_find(const struct quotas *quotas, const char *user, struct bytes prefix)
{
    uint32_t slot = quotas_slot(quotas, user, prefix);
    return slot < quotas->count && order(&quotas->all[slot], user, prefix) == 0 ? &quotas->all[slot]
                                                                                : NULL;
}

static uint64_t changed(uint64_t former, uint64_t asked)
{
    return asked == 0 ? former : asked == QUOTA_NONE ? 0 : asked;
}

int quotas_set(struct quotas *quotas, const char *user, struct bytes prefix, uint64_t operations,
               uint64_t bytes, char *why, size_t why_size)
{
    if (user[0] != '\0' && prefix.size > 0) {
        return FAIL(ERR_INVALID, "a quota is for a user or for a prefix, not for both");
    }
    if (prefix.size > QUOTA_PREFIX_BYTES_MAX) {
        return FAIL(ERR_TOO_LARGE, "the prefix is too long: at most %d bytes are allowed",
                    QUOTA_PREFIX_BYTES_MAX);
    }
    struct quota *known = quotas_find(quotas, user, prefix);
    uint64_t next_operations = changed(known != NULL ? known->operations : 0, operations);
    uint64_t next_bytes = changed(known != NULL ? known->bytes : 0, bytes);
    if (next_operations > QUOTA_OPERATIONS_MAX || next_bytes > QUOTA_BYTES_MAX) {
        return FAIL(ERR_INVALID, "a quota can be at most %llu operations per second and %llu PiB",
                    QUOTA_OPERATIONS_MAX, QUOTA_BYTES_MAX >> 50);
    }
    if (next_operations == 0 && next_bytes == 0) {
        return FAIL(ERR_INVALID,
                    "the quota sets no limit; to delete a quota, use 'shardctl quota remove'");
    }
    if (known == NULL) {
        if (quotas->count == QUOTAS_MAX) {
            return FAIL(ERR_TABLE_FULL, "the limit of %d quotas is reached", QUOTAS_MAX);
        }
        uint32_t slot = quotas_slot(quotas, user, prefix);
        quotas->all = mem_realloc(quotas->all, (quotas->count + 1) * sizeof(*quotas->all));
        known = &quotas->all[slot];
        memmove(known + 1, known, (quotas->count - slot) * sizeof(*known));
        quotas->count++;
        bool named = name_it(known, bytes_of_string(user), prefix);
        ASSERT(named);
    }
    known->operations = next_operations;
    known->bytes = next_bytes;
    return 0;
}

bool quotas_remove(struct quotas *quotas, const char *user, struct bytes prefix)
{
    struct quota *known = quotas_find(quotas, user, prefix);
    if (known == NULL) {
        return false;
    }
    size_t slot = (size_t)(known - quotas->all);
    quotas->count--;
    memmove(known, known + 1, (quotas->count - slot) * sizeof(*known));
    return true;
}

static void put_quota(struct buf *out, const struct quota *quota)
{
    put_sized(out, bytes_of_string(quota->user));
    put_sized(out, quota_prefix(quota));
    put_varint(out, quota->operations);
    put_varint(out, quota->bytes);
}

/* `former`: the one before it, or NULL. */
static bool get_quota(struct reader *reader, const struct quota *former, struct quota *out)
{
    struct bytes user = get_sized(reader, QUOTA_USER_BYTES_MAX - 1);
    struct bytes prefix = get_sized(reader, QUOTA_PREFIX_BYTES_MAX);
    bool right = name_it(out, user, prefix);
    out->operations = get_varint(reader);
    out->bytes = get_varint(reader);
    return right && !reader->failed && out->operations <= QUOTA_OPERATIONS_MAX &&
           out->bytes <= QUOTA_BYTES_MAX && (out->operations > 0 || out->bytes > 0) &&
           (former == NULL || order(former, out->user, prefix) < 0);
}

void quotas_encode(const struct quotas *quotas, struct buf *out)
{
    put_varint(out, quotas->count);
    for (uint32_t i = 0; i < quotas->count; i++) {
        put_quota(out, &quotas->all[i]);
    }
}

bool quotas_decode(struct reader *reader, struct quotas *quotas)
{
    quotas_deinit(quotas);
    uint64_t count = get_varint(reader);
    if (reader->failed || count > QUOTAS_MAX) {
        return false;
    }
    quotas->all = mem_calloc(count + 1, sizeof(*quotas->all));
    for (uint64_t i = 0; i < count; i++) {
        if (!get_quota(reader, i > 0 ? &quotas->all[i - 1] : NULL, &quotas->all[i])) {
            quotas_deinit(quotas);
            return false;
        }
        quotas->count++;
    }
    return true;
}

void quota_name(const struct quota *quota, char out[QUOTA_NAME_TEXT_BYTES])
{
    enum { SHOWN = 80 };
    if (quota->user[0] != '\0') {
        (void)snprintf(out, QUOTA_NAME_TEXT_BYTES, "user '%.80s'", quota->user);
        return;
    }
    if (quota->prefix_size == 0) {
        (void)snprintf(out, QUOTA_NAME_TEXT_BYTES, "all keys");
        return;
    }
    char text[SHOWN + 8];
    size_t used = 0;
    size_t i = 0;
    for (; i < quota->prefix_size && used + 4 <= SHOWN; i++) {
        uint8_t byte = quota->prefix[i];
        used += (size_t)snprintf(text + used, sizeof(text) - used,
                                 byte >= ' ' && byte <= '~' ? "%c" : "\\x%02x", byte);
    }
    (void)snprintf(out, QUOTA_NAME_TEXT_BYTES, "prefix '%s%s'", text,
                   i < quota->prefix_size ? "..." : "");
}

/* ---- what is used ---- */

void quota_uses_deinit(struct quota_uses *uses)
{
    free(uses->all);
    *uses = (struct quota_uses){0};
}

static uint32_t use_slot(const struct quota_uses *uses, const char *user, struct bytes prefix)
{
    uint32_t slot = 0;
    for (uint32_t end = uses->count; slot < end;) {
        uint32_t middle = slot + (end - slot) / 2;
        if (order(&uses->all[middle].of, user, prefix) < 0) {
            slot = middle + 1;
        } else {
            end = middle;
        }
    }
    return slot;
}

const struct quota_use *quota_uses_find(const struct quota_uses *uses, const char *user,
                                        struct bytes prefix)
{
    uint32_t slot = use_slot(uses, user, prefix);
    return slot < uses->count && order(&uses->all[slot].of, user, prefix) == 0 ? &uses->all[slot]
                                                                               : NULL;
}

static void add_use(struct quota_uses *sum, const struct quota_use *use)
{
    struct bytes prefix = quota_prefix(&use->of);
    uint32_t slot = use_slot(sum, use->of.user, prefix);
    if (slot == sum->count || order(&sum->all[slot].of, use->of.user, prefix) != 0) {
        sum->all = mem_realloc(sum->all, (sum->count + 1) * sizeof(*sum->all));
        memmove(&sum->all[slot + 1], &sum->all[slot], (sum->count - slot) * sizeof(*sum->all));
        sum->count++;
        sum->all[slot] = *use;
        return;
    }
    struct quota_use *known = &sum->all[slot];
    known->asked += use->asked;
    known->done += use->done;
    known->bytes += use->bytes;
    known->counted_ms = use->counted_ms > known->counted_ms ? use->counted_ms : known->counted_ms;
    known->is_counted = known->is_counted && use->is_counted;
    known->used_bytes += use->used_bytes;
    known->left_bytes += use->left_bytes;
    if (use->needed_bytes > 0 &&
        (known->needed_bytes == 0 || use->needed_bytes < known->needed_bytes)) {
        known->needed_bytes = use->needed_bytes;
    }
    known->is_moving = known->is_moving || use->is_moving;
}

void quota_uses_add(struct quota_uses *sum, const struct quota_uses *more)
{
    for (uint32_t i = 0; i < more->count; i++) {
        add_use(sum, &more->all[i]);
    }
}

void quota_uses_encode(const struct quota_uses *uses, struct buf *out)
{
    put_u8(out, uses->has_allowances ? USES_FORMAT_ALLOWANCES : USES_FORMAT);
    put_varint(out, uses->count);
    for (uint32_t i = 0; i < uses->count; i++) {
        const struct quota_use *use = &uses->all[i];
        put_quota(out, &use->of);
        put_varint(out, use->asked);
        put_varint(out, use->done);
        put_varint(out, use->bytes);
        put_varint(out, use->counted_ms);
        put_u8(out, use->is_counted);
        if (uses->has_allowances) {
            put_varint(out, use->used_bytes);
            put_varint(out, use->left_bytes);
            put_varint(out, use->needed_bytes);
            put_varint(out, use->grant_bytes);
            put_u8(out, use->is_new_leader);
            put_u8(out, use->is_moving);
        }
    }
}

int quota_uses_decode(struct bytes bytes, struct quota_uses *out)
{
    *out = (struct quota_uses){0};
    if (bytes.size == 0) {
        return 0;
    }
    struct reader reader = reader_of(bytes);
    uint8_t format = get_u8(&reader);
    out->has_allowances = format == USES_FORMAT_ALLOWANCES;
    bool right = format == USES_FORMAT || out->has_allowances;
    uint64_t count = get_varint(&reader);
    right = right && !reader.failed && count <= QUOTAS_MAX;
    out->all = mem_calloc(right ? count + 1 : 1, sizeof(*out->all));
    for (uint64_t i = 0; right && i < count; i++) {
        struct quota_use *use = &out->all[i];
        right = get_quota(&reader, i > 0 ? &out->all[i - 1].of : NULL, &use->of);
        use->asked = get_varint(&reader);
        use->done = get_varint(&reader);
        use->bytes = get_varint(&reader);
        use->counted_ms = get_varint(&reader);
        use->is_counted = get_u8(&reader) == 1;
        use->used_bytes = out->has_allowances ? get_varint(&reader) : use->bytes;
        if (out->has_allowances) {
            use->left_bytes = get_varint(&reader);
            use->needed_bytes = get_varint(&reader);
            use->grant_bytes = get_varint(&reader);
            use->is_new_leader = get_u8(&reader) == 1;
            use->is_moving = get_u8(&reader) == 1;
        }
        out->count++;
    }
    if (!right || !reader_done(&reader)) {
        quota_uses_deinit(out);
        return ERR_CORRUPT;
    }
    return 0;
}
