/* See delta.h. */
#include "cluster/policy/roles/delta.h"

#include <string.h>

/* About 1,500 deltas. A server that is further behind receives all rules. */
enum { HISTORY_BYTES_MAX = 256 * 1024 };

void roles_history_clear(struct roles_history *history)
{
    buf_deinit(&history->deltas);
    ARRAY_DEINIT(&history->items);
    *history = (struct roles_history){0};
}

static void drop_older_half(struct roles_history *history)
{
    size_t dropped = history->items.count / 2;
    size_t offset = history->items.items[dropped].offset;
    history->deltas.size -= offset;
    memmove(history->deltas.data, history->deltas.data + offset, history->deltas.size);
    history->items.count -= dropped;
    for (size_t i = 0; i < history->items.count; i++) {
        history->items.items[i] = history->items.items[i + dropped];
        history->items.items[i].offset -= offset;
    }
}

static void add(struct roles_history *history, uint64_t from_version,
                const struct roles_update *update)
{
    size_t count = history->items.count;
    if (count > 0 && history->items.items[count - 1].version != from_version) {
        history->items.count = 0;
        buf_clear(&history->deltas);
    } else if (history->deltas.size > HISTORY_BYTES_MAX) {
        drop_older_half(history);
    }
    ARRAY_PUSH(&history->items,
               (struct roles_history_item){from_version, update->version, history->deltas.size});
    roles_update_encode(update, &history->deltas);
}

void roles_history_record(struct roles_history *history, uint64_t from_version,
                          const struct roles *roles, const struct roles_change *change)
{
    const struct roles_names names = roles_names_of(change);
    struct roles part;
    struct buf body = {0};
    roles_init_part(&part, roles, names);
    put_varint(&body, from_version);
    put_sized(&body, bytes_of_string(names.user));
    put_sized(&body, bytes_of_string(names.role));
    put_sized(&body, names.prefix);
    roles_encode(&part, &body);
    add(history, from_version,
        &(struct roles_update){ROLES_UPDATE_DELTA, roles->version, buf_view(&body)});
    buf_deinit(&body);
    roles_deinit(&part);
}

struct bytes roles_history_find(const struct roles_history *history, struct roles_span span)
{
    size_t end = 0;
    for (size_t i = history->items.count; i-- > 0;) {
        const struct roles_history_item *item = &history->items.items[i];
        if (item->version == span.version) {
            end = i + 1 < history->items.count ? item[1].offset : history->deltas.size;
        }
        if (item->from_version == span.from_version && end > 0) {
            return bytes_of(history->deltas.data + item->offset, end - item->offset);
        }
    }
    return BYTES_EMPTY;
}

struct delta {
    struct roles_filter names;
    struct bytes prefix;
    struct roles part;
};

static void get_name(struct reader *reader, char out[ROLES_NAME_BYTES_MAX])
{
    struct bytes name = get_sized(reader, ROLES_NAME_BYTES_MAX - 1);
    if (name.size > 0) {
        memcpy(out, name.data, name.size);
    }
}

/* True: it starts at `roles`. Deinitialize out->part in either case. */
static bool read_delta(const struct roles *roles, const struct roles_update *update,
                       struct delta *out)
{
    struct reader reader = reader_of(update->body);
    *out = (struct delta){0};
    if (update->kind != ROLES_UPDATE_DELTA || get_varint(&reader) != roles->version) {
        return false;
    }
    get_name(&reader, out->names.user);
    get_name(&reader, out->names.role);
    out->prefix = get_sized(&reader, QUOTA_PREFIX_BYTES_MAX);
    return !reader.failed &&
           roles_decode(get_bytes(&reader, reader_left(&reader)), &out->part) == 0 &&
           out->part.version == update->version && update->version > roles->version &&
           out->part.foundation == roles->foundation && out->part.enabled == roles->enabled &&
           (roles->hosts.count == 0 || out->part.secret == roles->secret);
}

bool roles_deltas_continue(const struct roles *roles, struct bytes list)
{
    struct reader reader = reader_of(list);
    struct roles_update update;
    bool found = false;
    while (!found && roles_update_next(&reader, &update)) {
        struct delta delta;
        found = read_delta(roles, &update, &delta);
        roles_deinit(&delta.part);
    }
    return found;
}

/* Otherwise the rules could no longer be decoded. Only a faulty sender exceeds the limits. */
static bool fits(const struct roles *roles, const struct delta *delta)
{
    const char *user = delta->names.user;
    return (roles->user_count < ROLES_USERS_MAX || delta->part.user_count == 0 ||
            roles_find_user(roles, user) != NULL) &&
           (roles->role_count < ROLES_ROLES_MAX || delta->part.role_count == 0 ||
            roles_find_role(roles, delta->names.role) != NULL) &&
           (roles->quotas.count < QUOTAS_MAX || delta->part.quotas.count == 0 ||
            quotas_find(&roles->quotas, user, delta->prefix) != NULL);
}

void roles_deltas_apply(struct roles *roles, struct bytes list, struct roles_history *history)
{
    struct reader reader = reader_of(list);
    struct roles_update update;
    while (roles_update_next(&reader, &update)) {
        struct delta delta;
        if (read_delta(roles, &update, &delta) && fits(roles, &delta)) {
            if (history != NULL) {
                add(history, roles->version, &update);
            }
            roles_copy_entries(
                roles, &delta.part,
                (struct roles_names){delta.names.user, delta.names.role, delta.prefix});
            roles->version = update.version;
        }
        roles_deinit(&delta.part);
    }
}
