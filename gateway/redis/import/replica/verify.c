/* The comparisons that end a run. If the run has resumed from a verified target, only
 * the keys of the replayed commands can differ. */
#include "gateway/redis/import/replica/follower.h"

#include "gateway/redis/commands/command.h"

#include <inttypes.h>

enum { CHANGED_BYTES_MAX = 64 * 1024 * 1024, KEY_OVERHEAD_BYTES = 64 };

static bool is_same_key(const void *item, const void *key)
{
    return bytes_equal(*(const struct bytes *)item, *(const struct bytes *)key);
}

static void note_key(void *context, struct bytes key)
{
    const struct upstream *upstream = context;
    struct changed_keys *changed = &upstream->follower->changed;
    struct hash_table *keys = &changed->keys[upstream->parsed_db];
    uint64_t hash = layout_hash(upstream->parsed_db, key);
    if (changed->is_complete && hash_table_find(keys, hash, is_same_key, &key) == NULL) {
        struct bytes *copy = mem_alloc(sizeof(*copy) + key.size);
        *copy = bytes_of(memcpy(copy + 1, key.data, key.size), key.size);
        hash_table_add(keys, hash, copy);
        changed->size += key.size + KEY_OVERHEAD_BYTES;
        changed->is_complete = changed->size <= CHANGED_BYTES_MAX;
    }
}

void upstream_note_keys(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    struct changed_keys *changed = &upstream->follower->changed;
    const struct command *command = NULL;
    changed->is_complete =
        changed->is_complete && upstream->parsed_db < LAYOUT_DATABASES &&
        !request_has(request, 0, " flushdb flushall swapdb move copy sort ") &&
        command_lookup(request->argc, request->argv, NULL, &command) == COMMAND_FOUND;
    if (changed->is_complete) {
        command_visit_keys(command, request->argc, request->argv, note_key, upstream);
    }
}

static void reopen_target(struct import *import)
{
    remote_close(import->target); /* it has been idle since the start */
    import->target = NULL;
    import->target = remote_open(import->to, "target", import->timeout_ms);
}

void follower_verify_names(struct follower *follower, uint32_t db)
{
    reopen_target(follower->import);
    if (!import__has_same_keys(follower->import, db)) {
        follower->import->is_hopeless = true;
        remote_throw("db %u has other keys in the target than in the source; stop the clients of "
                     "both, and rerun with --scan --replace instead of --follow",
                     db);
    }
}

void follower_verify(struct follower *follower)
{
    struct import *import = follower->import;
    const struct changed_keys *changed = &follower->changed;
    reopen_target(import);
    uint64_t count = 0;
    if (!import__verify(import, changed->is_complete ? changed->keys : NULL, &count)) {
        remote_throw("the comparison has found a difference");
    }
    printf("keys verified: %" PRIu64 "%s\n", count,
           changed->is_complete ? "; the others are unchanged since their verification" : "");
}

void changed_keys_deinit(struct changed_keys *changed)
{
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        for (size_t i = 0; i < hash_table_count(&changed->keys[db]); i++) {
            free(hash_table_at(&changed->keys[db], i));
        }
        hash_table_deinit(&changed->keys[db]);
    }
}
