/* See space.h. Only administrators can list permissions, so the gateway tries reads.
 *
 * It tries again after a denied command, and every ten minutes. */
#include "gateway/redis/pubsub/space.h"

#include "base/rng.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    SELECTION_MS = 10 * 60 * 1000, /* long, because the audit log shows each denied read */
    RETRY_MS = 1000,
};

struct user_spaces {
    uint64_t user;
    struct channel_space all_private;
    struct channel_space private_directory;
    struct topic_table local;
    struct pattern_index patterns;
};

/* A later store at the same address reuses it. */
struct selection {
    uint64_t account;
    uint64_t serial;
    uint64_t valid_until_ms;
    const struct channel_space *space; /* NULL: not known yet */
};

static struct hash_table users;
static struct hash_table selections;

static void init_space(struct channel_space *space, const char *message_owner,
                       const char *directory_owner, struct topic_table *local)
{
    buf_printf(&space->messages, "%s" CHANNELS_TAG "%s:", layout_prefix(), message_owner);
    buf_printf(&space->directory, "%s" CHANNELS_TAG "%s#", layout_prefix(), directory_owner);
    static uint64_t gateway;
    gateway = gateway != 0 ? gateway : rng_seed_from_system();
    buf_append_bytes(&space->own_directory, buf_view(&space->directory));
    buf_printf(&space->own_directory, "%016" PRIx64, gateway);
    space->local = local;
}

static const struct channel_space *shared_space(void)
{
    static struct pattern_index patterns;
    static struct topic_table local = {.index = &patterns};
    static struct channel_space space;
    if (space.local == NULL) {
        init_space(&space, "", "", &local);
    }
    return &space;
}

/* For items that start with their ID. */
static bool has_id(const void *item, const void *id)
{
    return *(const uint64_t *)item == *(const uint64_t *)id;
}

static const struct user_spaces *spaces_of(uint64_t user)
{
    struct user_spaces *spaces = hash_table_find(&users, user, has_id, &user);
    if (spaces == NULL) {
        char owner[SPACE_ID_DIGITS + 2];
        (void)snprintf(owner, sizeof(owner), "@%0*" PRIx64, SPACE_ID_DIGITS, user);
        spaces = mem_alloc(sizeof(*spaces));
        *spaces = (struct user_spaces){.user = user, .local.index = &spaces->patterns};
        init_space(&spaces->all_private, owner, owner, &spaces->local);
        init_space(&spaces->private_directory, "", owner, shared_space()->local);
        hash_table_add(&users, user, spaces);
    }
    return spaces;
}

static struct selection *selection_of(const struct store *store)
{
    const struct selection empty = {.account = store_account(store), .serial = store_serial(store)};
    struct selection *found = hash_table_find(&selections, empty.account, has_id, &empty.account);
    if (found == NULL) {
        found = mem_dup(&empty, sizeof(empty));
        hash_table_add(&selections, empty.account, found);
    } else if (found->serial != empty.serial) {
        *found = empty;
    }
    return found;
}

struct space_probe {
    struct store *store;
    uint32_t timeout_ms;
    int code; /* of the first failure other than a denial */
};

/* Suspends. */
static bool may_read(struct space_probe *probe, const struct buf *key)
{
    if (probe->code != SKV_OK) {
        return false;
    }
    const struct skv_command command = {
        .op = SKV_TTL, .key = key->data, .key_size = key->size, .timeout_ms = probe->timeout_ms};
    struct skv_result result;
    int code = store_run(probe->store, &command, 1, &result);
    skv_result_free(&result);
    probe->code = code == SKV_DENIED || code == SKV_NOT_FOUND ? SKV_OK : code;
    return code != SKV_DENIED;
}

static const struct channel_space *find_space(struct space_probe *probe, uint64_t user)
{
    const struct user_spaces *own = spaces_of(user);
    if (may_read(probe, &shared_space()->directory) ||
        !may_read(probe, &own->all_private.directory)) {
        return shared_space();
    }
    return may_read(probe, &own->all_private.messages) ? &own->all_private
                                                       : &own->private_directory;
}

void channel_space_select(struct call *call)
{
    struct space_probe probe = {.store = tx_store(call->tx)};
    struct selection *selection = selection_of(probe.store);
    if (!gateway_has_users() || loop_monotonic_ms() < selection->valid_until_ms) {
        return;
    }
    probe.timeout_ms = selection->space != NULL ? PUBSUB_WAIT_MS : store_timeout_ms(probe.store);
    const struct channel_space *space = find_space(&probe, call->session->user);
    if (probe.code == SKV_OK) {
        selection->space = space;
    } else if (selection->space == NULL) {
        tx_fail(call->tx, SKV_NOT_DONE, probe.code);
    }
    selection->valid_until_ms =
        loop_monotonic_ms() + (probe.code == SKV_OK ? SELECTION_MS : RETRY_MS);
}

const struct channel_space *channel_space_of(const struct store *store)
{
    const struct channel_space *space = selection_of(store)->space;
    return space != NULL ? space : shared_space();
}

void channel_space_note_denial(const struct store *store)
{
    selection_of(store)->valid_until_ms = 0;
}

size_t channel_spaces_topic_count(enum topic_kind kind)
{
    size_t count = hash_table_count(&shared_space()->local->of[kind]);
    for (size_t i = 0; i < hash_table_count(&users); i++) {
        const struct user_spaces *spaces = hash_table_at(&users, i);
        count += hash_table_count(&spaces->local.of[kind]);
    }
    return count;
}
