#include "gateway/redis/script/functions/install.h"

#include "base/containers/hash_table.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/storage/layout.h"

/* A quota on the user's database does not cover its catalog. */
enum { PRIVATE_BYTES_MAX = 8 * 1024 * 1024 };

struct claimed_name {
    struct bytes name;
    const struct library *owner;
};

struct installation {
    struct call *call;
    const struct scopes *scopes;
    struct object *target;
    struct hash_table library_names; /* both hold the struct claimed_name of the new libraries */
    struct hash_table function_names;
};

static void free_tables(void *context, bool committed)
{
    struct installation *installation = context;
    (void)committed;
    hash_table_deinit(&installation->library_names);
    hash_table_deinit(&installation->function_names);
}

static bool has_name(const void *item, const void *name)
{
    return bytes_equal(((const struct claimed_name *)item)->name, *(const struct bytes *)name);
}

static struct claimed_name *find_claim(const struct hash_table *names, struct bytes name)
{
    fiber_work(FIBER_ITEM_WORK + name.size);
    return hash_table_find(names, layout_hash(0, name), has_name, &name);
}

/* False: another library has the name. */
static bool claim(struct tx *tx, struct hash_table *names, struct claimed_name wanted)
{
    struct claimed_name *claimed = find_claim(names, wanted.name);
    if (claimed == NULL) {
        claimed = tx_alloc(tx, sizeof(*claimed));
        *claimed = wanted;
        hash_table_add(names, layout_hash(0, wanted.name), claimed);
    }
    return claimed->owner == wanted.owner;
}

/* Whether it is a stored library that no new one replaces. */
static bool stays(const struct installation *installation, const struct library *library)
{
    return library != NULL && find_claim(&installation->library_names, library->name) == NULL;
}

static bool check_functions(struct installation *installation, const struct library *library,
                            enum install_policy policy)
{
    struct tx *tx = installation->call->tx;
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        bool is_stored =
            policy != INSTALL_FLUSH &&
            (stays(installation, catalog_find_function(installation->scopes, at->name)) ||
             stays(installation, catalog_get_function(tx, installation->target, at->name)));
        if (is_stored || !claim(tx, &installation->function_names,
                                (struct claimed_name){catalog_lowercase(tx, at->name), library})) {
            reply_error(installation->call->reply, "ERR Function %.*s already exists",
                        ARGUMENT_TEXT(at->name));
            return false;
        }
    }
    return true;
}

static bool check_libraries(struct installation *installation, struct library *libraries,
                            enum install_policy policy)
{
    struct call *call = installation->call;
    for (struct library *at = libraries; at != NULL; at = at->next) {
        if (!claim(call->tx, &installation->library_names, (struct claimed_name){at->name, at}) ||
            (policy == INSTALL_APPEND && catalog_find(installation->scopes, at->name) != NULL)) {
            reply_error(call->reply, "ERR Library %.*s already exists", ARGUMENT_TEXT(at->name));
            return false;
        }
    }
    for (struct library *at = libraries; at != NULL; at = at->next) {
        if (!library_load(call, at) || !check_functions(installation, at, policy)) {
            return false;
        }
    }
    return true;
}

bool install_libraries(struct call *call, const struct scopes *scopes, struct library *libraries,
                       enum install_policy policy)
{
    struct tx *tx = call->tx;
    struct object *target = scopes_target(call, scopes);
    struct installation *installation = tx_alloc(tx, sizeof(*installation));
    *installation = (struct installation){.call = call, .scopes = scopes, .target = target};
    tx_cleanup(tx, free_tables, installation);
    if (target == NULL || !check_libraries(installation, libraries, policy)) {
        return false;
    }
    if (policy == INSTALL_FLUSH) {
        catalog_flush(scopes);
    }
    for (const struct library *at = libraries; at != NULL; at = at->next) {
        catalog_remove(tx, scopes->catalogs[SCOPE_PRIVATE],
                       at->name); /* it would hide a shared one */
        catalog_remove(tx, target, at->name);
    }
    for (const struct library *at = libraries; at != NULL; at = at->next) {
        catalog_add(tx, target, at);
    }
    if (target == scopes->catalogs[SCOPE_PRIVATE] && catalog_bytes(target) > PRIVATE_BYTES_MAX) {
        tx_abort(tx,
                 "OOM this user's libraries would exceed %d MiB; remove some with FUNCTION DELETE",
                 PRIVATE_BYTES_MAX >> 20);
    }
    return true;
}
