#include "gateway/redis/script/functions/scopes.h"

#include "gateway/common/process/options.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdio.h>

/* The cluster logs each denial, so FCALL must not cause one every time. */
enum { ACCESS_SLOTS = 1021, ACCESS_LIFETIME_MS = 5000 };

/* It grants nothing: the cluster also authorizes each read of a catalog. */
struct access {
    uint64_t user;
    uint64_t expiry_ms;
    bool may_read[SCOPE_COUNT];
};

static struct access accesses[ACCESS_SLOTS];

struct bytes scope_key(struct tx *tx, uint64_t user, enum scope scope)
{
    if (scope == SCOPE_SHARED) {
        return bytes_of_string(SCOPE_SHARED_KEY);
    }
    if (user == 0) {
        return BYTES_EMPTY;
    }
    char key[SCOPE_PRIVATE_KEY_BYTES + 1];
    (void)snprintf(key, sizeof(key), SCOPE_PRIVATE_PREFIX "%016" PRIx64, user);
    return tx_copy(tx, bytes_of_string(key));
}

static bool is_permitted(struct tx *tx, struct bytes key, bool writes)
{
    if (!gateway_has_users()) {
        return true;
    }
    struct buf row = {0};
    layout_head(&row, LAYOUT_FUNCTIONS, key);
    int code = store_check_permission(tx_store(tx), buf_view(&row), writes);
    buf_deinit(&row);
    if (code != SKV_OK && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    return code == SKV_OK;
}

struct scopes scopes_open_readable(struct tx *tx, uint64_t user, const bool may_read[SCOPE_COUNT])
{
    struct scopes scopes = {.tx = tx};
    if (may_read[SCOPE_SHARED]) {
        tx_prefetch(tx, LAYOUT_FUNCTIONS, scope_key(tx, user, SCOPE_SHARED));
    }
    for (enum scope scope = 0; scope < SCOPE_COUNT; scope++) {
        if (may_read[scope]) {
            scopes.catalogs[scope] = tx_get(tx, LAYOUT_FUNCTIONS, scope_key(tx, user, scope));
        }
    }
    return scopes;
}

struct scopes scopes_open(const struct call *call)
{
    struct access access = {.user = call->session->user,
                            .expiry_ms = loop_monotonic_ms() + ACCESS_LIFETIME_MS};
    for (enum scope scope = 0; scope < SCOPE_COUNT; scope++) {
        struct bytes key = scope_key(call->tx, access.user, scope);
        access.may_read[scope] = key.size > 0 && is_permitted(call->tx, key, false);
    }
    accesses[access.user % ACCESS_SLOTS] = access;
    return scopes_open_readable(call->tx, access.user, access.may_read);
}

struct scopes scopes_open_cached(const struct call *call)
{
    struct access access = accesses[call->session->user % ACCESS_SLOTS];
    bool is_current = access.user == call->session->user && loop_monotonic_ms() < access.expiry_ms;
    return is_current ? scopes_open_readable(call->tx, access.user, access.may_read)
                      : scopes_open(call);
}

bool scope_is_writable(struct tx *tx, const struct object *catalog)
{
    return catalog != NULL && is_permitted(tx, catalog->key, true);
}

struct object *scopes_target(const struct call *call, const struct scopes *scopes)
{
    if (scope_is_writable(call->tx, scopes->catalogs[SCOPE_SHARED])) {
        return scopes->catalogs[SCOPE_SHARED];
    }
    if (scope_is_writable(call->tx, scopes->catalogs[SCOPE_PRIVATE])) {
        return scopes->catalogs[SCOPE_PRIVATE];
    }
    uint64_t user = call->session->user;
    struct bytes key = scope_key(call->tx, user, user != 0 ? SCOPE_PRIVATE : SCOPE_SHARED);
    reply_error(call->reply,
                "NOPERM to load functions, this user needs readwrite permission on "
                "'%s" LAYOUT_FUNCTIONS_TAG ":%.*s'",
                layout_prefix(), ARGUMENT_TEXT(key));
    return NULL;
}
