#include "gateway/redis/script/sources.h"

#include "base/containers/hash_table.h"
#include "base/limits/budget.h"
#include "base/min_max.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/storage/layout.h"

/* The newer interface allocates, which an abort would leak. */
#define OPENSSL_SUPPRESS_DEPRECATED

#include <ctype.h>
#include <inttypes.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <sys/queue.h>

enum {
    CACHE_BYTES_MAX = 64 * 1024 * 1024,
    CACHE_MEMORY_DIVISOR = 8,
    HASH_CHUNK_BYTES = 16 * 1024,
    ENTRY_OVERHEAD_BYTES = 256,
    ROW_KEY_BYTES = LAYOUT_PREFIX_BYTES_MAX + sizeof("script:user::") + 16 + SCRIPT_ID_DIGITS,
};

struct entry {
    TAILQ_ENTRY(entry) link;
    struct script_id id;
    struct blob *source;
    struct charge memory;
};

/* It exists while it has entries. */
struct user_cache {
    uint64_t user;
    size_t bytes;
    struct hash_table entries;
    TAILQ_HEAD(, entry) by_use; /* least recent first */
};

static struct hash_table caches;
static size_t entry_count;
static size_t cache_bytes;

struct script_id script_id_of(struct bytes source)
{
    uint8_t digest[SHA_DIGEST_LENGTH];
    struct script_id id = {0};
    SHA_CTX state;
    SHA1_Init(&state);
    for (size_t at = 0; at < source.size; at += HASH_CHUNK_BYTES) {
        size_t size = min_of(source.size - at, HASH_CHUNK_BYTES);
        SHA1_Update(&state, source.data + at, size);
        fiber_work(size);
    }
    SHA1_Final(digest, &state);
    for (size_t i = 0; i < SCRIPT_ID_DIGITS; i++) {
        id.hex[i] = "0123456789abcdef"[i % 2 == 0 ? digest[i / 2] >> 4 : digest[i / 2] & 15];
    }
    return id;
}

bool script_id_parse(struct bytes text, struct script_id *out)
{
    *out = (struct script_id){0};
    bool valid = text.size == SCRIPT_ID_DIGITS;
    for (size_t i = 0; valid && i < text.size; i++) {
        valid = isxdigit(text.data[i]);
        out->hex[i] = (char)tolower(text.data[i]);
    }
    return valid;
}

/* ---- the cache ---- */

static uint64_t hash_of(const struct script_id *id)
{
    return layout_hash(0, bytes_of(id->hex, SCRIPT_ID_DIGITS));
}

static bool has_id(const void *entry, const void *hex)
{
    return strcmp(((const struct entry *)entry)->id.hex, hex) == 0;
}

static bool has_user(const void *cache, const void *user)
{
    return ((const struct user_cache *)cache)->user == *(const uint64_t *)user;
}

static struct user_cache *find_cache(const struct call *call)
{
    return hash_table_find(&caches, call->session->user, has_user, &call->session->user);
}

static struct entry *touch(const struct call *call, const struct script_id *id)
{
    struct user_cache *cache = find_cache(call);
    struct entry *entry =
        cache != NULL ? hash_table_find(&cache->entries, hash_of(id), has_id, id->hex) : NULL;
    if (entry != NULL) {
        TAILQ_REMOVE(&cache->by_use, entry, link);
        TAILQ_INSERT_TAIL(&cache->by_use, entry, link);
    }
    return entry;
}

static void evict_oldest(struct user_cache *cache)
{
    struct entry *entry = TAILQ_FIRST(&cache->by_use);
    TAILQ_REMOVE(&cache->by_use, entry, link);
    hash_table_remove(&cache->entries, hash_of(&entry->id), entry);
    cache->bytes -= entry->memory.amount;
    cache_bytes -= entry->memory.amount;
    entry_count--;
    charge_release(&entry->memory);
    blob_unref(entry->source);
    free(entry);
    if (cache->bytes == 0) {
        hash_table_remove(&caches, cache->user, cache);
        hash_table_deinit(&cache->entries);
        free(cache);
    }
    fiber_work(FIBER_ITEM_WORK);
}

/* Evicts the scripts of the users who have the most. False: the new script alone would be more. */
static bool make_space(const struct call *call, size_t bytes)
{
    uint64_t bytes_max =
        min_of(budget_limit(budget_client_memory()) / CACHE_MEMORY_DIVISOR, CACHE_BYTES_MAX);
    while (bytes <= bytes_max && cache_bytes + bytes > bytes_max) {
        struct user_cache *largest = find_cache(call);
        size_t largest_bytes = bytes + (largest != NULL ? largest->bytes : 0);
        for (size_t i = 0; i < hash_table_count(&caches); i++) {
            struct user_cache *cache = hash_table_at(&caches, i);
            if (cache->bytes > largest_bytes) {
                largest = cache;
                largest_bytes = cache->bytes;
            }
        }
        if (largest == NULL) {
            return false;
        }
        evict_oldest(largest);
    }
    return bytes <= bytes_max;
}

void script_source_cache(const struct call *call, const struct script_id *id, struct bytes source)
{
    size_t bytes = source.size + ENTRY_OVERHEAD_BYTES;
    struct charge memory = {.budget = budget_client_memory(), .account = fiber_account()};
    if (touch(call, id) != NULL || !make_space(call, bytes) || !charge_set(&memory, bytes)) {
        return;
    }
    struct user_cache *cache = find_cache(call);
    if (cache == NULL) {
        cache = mem_calloc(1, sizeof(*cache));
        cache->user = call->session->user;
        TAILQ_INIT(&cache->by_use);
        hash_table_add(&caches, cache->user, cache);
    }
    struct entry *entry = mem_alloc(sizeof(*entry));
    *entry = (struct entry){.id = *id, .source = blob_copy(source), .memory = memory};
    TAILQ_INSERT_TAIL(&cache->by_use, entry, link);
    hash_table_add(&cache->entries, hash_of(id), entry);
    cache->bytes += bytes;
    cache_bytes += bytes;
    entry_count++;
}

uint64_t script_cached_count(void)
{
    return entry_count;
}

/* ---- rows ---- */

struct row_key {
    char text[ROW_KEY_BYTES];
};

static struct row_key unowned_key(const char *suffix)
{
    struct row_key key;
    (void)snprintf(key.text, sizeof(key.text), "%sscript:%s", layout_prefix(), suffix);
    return key;
}

static struct row_key user_key(uint64_t user, const char *suffix)
{
    struct row_key key;
    (void)snprintf(key.text, sizeof(key.text), "%sscript:user:%016" PRIx64 ":%s", layout_prefix(),
                   user, suffix);
    return gateway_has_users() ? key : unowned_key(suffix);
}

/* A full cluster must still accept scripts, which may be how the application deletes data. */
static void check_code(struct tx *tx, int code)
{
    if (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_DENIED && code != SKV_TOO_LARGE &&
        code != STORE_QUOTA_FULL && code != SKV_NO_SPACE) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
}

static struct skv_result run_on_row(struct tx *tx, enum skv_op op, struct row_key key,
                                    struct bytes value)
{
    struct skv_result result;
    struct skv_command command = {.op = op,
                                  .key = key.text,
                                  .key_size = strlen(key.text),
                                  .value = value.data,
                                  .value_size = value.size};
    (void)store_run(tx_store(tx), &command, 1, &result);
    if (op != SKV_GET || result.code != SKV_OK) {
        int code = result.code;
        skv_result_free(&result);
        check_code(tx, code);
        return (struct skv_result){.code = code};
    }
    return result;
}

void script_source_store(const struct call *call, const struct script_id *id, struct bytes source)
{
    if (run_on_row(call->tx, SKV_PUT, user_key(call->session->user, id->hex), source).code !=
            SKV_OK &&
        touch(call, id) == NULL) {
        tx_abort(call->tx, "OOM the gateway has no memory left for this user's scripts; use SCRIPT "
                           "FLUSH, or raise --memory");
    }
}

static void release_source(void *source, bool committed)
{
    (void)committed;
    blob_unref(source);
}

/* Checks the SHA1, so that permission to write the row does not let a user run code as another. */
static bool fetch(const struct call *call, const struct script_id *id, struct bytes *out)
{
    struct skv_result result =
        run_on_row(call->tx, SKV_GET, user_key(call->session->user, id->hex), BYTES_EMPTY);
    if (result.code != SKV_OK && gateway_has_users()) {
        result = run_on_row(call->tx, SKV_GET, unowned_key(id->hex), BYTES_EMPTY);
    }
    if (result.code != SKV_OK) {
        return false;
    }
    struct blob *source = blob_copy(bytes_of(result.value, result.value_size));
    skv_result_free(&result);
    tx_cleanup(call->tx, release_source, source);
    *out = blob_view(source);
    tx_charge(call->tx, out->size);
    struct script_id actual = script_id_of(*out);
    if (strcmp(actual.hex, id->hex) != 0) {
        return false;
    }
    script_source_cache(call, id, *out);
    return true;
}

bool script_source_find(const struct call *call, const struct script_id *id, struct bytes *out)
{
    struct entry *entry = touch(call, id);
    if (entry == NULL) {
        return fetch(call, id, out != NULL ? out : &(struct bytes){0});
    }
    if (out != NULL) {
        *out = blob_view(entry->source);
        tx_cleanup(call->tx, release_source, blob_ref(entry->source));
    }
    return true;
}

struct deletion {
    struct skv_client *client;
    struct skv_deletion_options options;
    int code;
};

static void run_deletion(void *context)
{
    struct deletion *deletion = context;
    char why[STORE_ERROR_BYTES];
    struct skv_deletion_progress progress;
    deletion->code =
        skv_delete_range(deletion->client, &deletion->options, &progress, why, sizeof(why));
}

/* False: the caller has no permission. */
static bool delete_rows(struct tx *tx, struct row_key prefix, struct row_key end)
{
    struct deletion deletion = {.client = store_client(tx_store(tx)),
                                .options = {.size = sizeof(deletion.options),
                                            .prefix = prefix.text,
                                            .prefix_size = strlen(prefix.text),
                                            .to = end.text,
                                            .to_size = strlen(end.text),
                                            .timeout_ms = store_timeout_ms(tx_store(tx))}};
    fiber_offload(run_deletion, &deletion);
    if (deletion.code != SKV_OK && deletion.code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, deletion.code);
    }
    return deletion.code == SKV_OK;
}

static const char after_ids[] = "g";

bool script_source_delete_stored(struct tx *tx, uint64_t user)
{
    return !gateway_has_users() || delete_rows(tx, user_key(user, ""), user_key(user, after_ids));
}

void script_source_flush(const struct call *call)
{
    (void)delete_rows(call->tx, unowned_key(""), unowned_key(after_ids));
    (void)script_source_delete_stored(call->tx, call->session->user);
    for (struct user_cache *cache = find_cache(call); cache != NULL; cache = find_cache(call)) {
        evict_oldest(cache);
    }
}
