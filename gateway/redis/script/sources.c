#include "gateway/redis/script/sources.h"

#include "base/containers/hash_table.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/storage/layout.h"

#include <ctype.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <sys/queue.h>

enum {
    CACHE_BYTES_MAX = 64 * 1024 * 1024,
    ENTRY_OVERHEAD_BYTES = 256,
    ROW_KEY_BYTES = LAYOUT_PREFIX_BYTES_MAX + sizeof("script:") + SCRIPT_ID_DIGITS,
};

struct entry {
    TAILQ_ENTRY(entry) link;
    struct script_id id;
    struct blob *source;
};

static struct hash_table entries;
static TAILQ_HEAD(, entry) by_use = TAILQ_HEAD_INITIALIZER(by_use); /* least recent first */
static size_t cache_bytes;

struct script_id script_id_of(struct bytes source)
{
    uint8_t digest[SHA_DIGEST_LENGTH];
    struct script_id id = {0};
    SHA1(source.data, source.size, digest);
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

static struct entry *touch(const struct script_id *id)
{
    struct entry *entry = hash_table_find(&entries, hash_of(id), has_id, id->hex);
    if (entry != NULL) {
        TAILQ_REMOVE(&by_use, entry, link);
        TAILQ_INSERT_TAIL(&by_use, entry, link);
    }
    return entry;
}

static void shrink_cache(size_t bytes_max)
{
    for (struct entry *next = TAILQ_FIRST(&by_use); next != NULL && cache_bytes > bytes_max;) {
        struct entry *entry = next;
        next = TAILQ_NEXT(entry, link);
        TAILQ_REMOVE(&by_use, entry, link);
        hash_table_remove(&entries, hash_of(&entry->id), entry);
        cache_bytes -= blob_view(entry->source).size + ENTRY_OVERHEAD_BYTES;
        blob_unref(entry->source);
        free(entry);
    }
}

void script_source_cache(const struct script_id *id, struct bytes source)
{
    if (touch(id) != NULL) {
        return;
    }
    struct entry *entry = mem_alloc(sizeof(*entry));
    *entry = (struct entry){.id = *id, .source = blob_copy(source)};
    TAILQ_INSERT_TAIL(&by_use, entry, link);
    hash_table_add(&entries, hash_of(id), entry);
    cache_bytes += source.size + ENTRY_OVERHEAD_BYTES;
    shrink_cache(CACHE_BYTES_MAX);
}

uint64_t script_cached_count(void)
{
    return hash_table_count(&entries);
}

/* ---- rows ---- */

static size_t format_row_key(char key[ROW_KEY_BYTES], const char *hex)
{
    return (size_t)snprintf(key, ROW_KEY_BYTES, "%sscript:%s", layout_prefix(), hex);
}

/* A full cluster must still accept scripts, which may be how the application deletes data. */
static void check_code(struct tx *tx, int code)
{
    if (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_DENIED && code != SKV_TOO_LARGE &&
        code != STORE_QUOTA_FULL && code != SKV_NO_SPACE) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
}

static struct skv_result run_on_row(struct tx *tx, enum skv_op op, const struct script_id *id,
                                    struct bytes value)
{
    char key[ROW_KEY_BYTES];
    struct skv_result result;
    struct skv_command command = {.op = op,
                                  .key = key,
                                  .key_size = format_row_key(key, id->hex),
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

void script_source_store(struct tx *tx, const struct script_id *id, struct bytes source)
{
    run_on_row(tx, SKV_PUT, id, source);
}

/* Checks the SHA1, so that permission to write the row does not let a user run code as another. */
static struct entry *fetch(struct tx *tx, const struct script_id *id)
{
    struct skv_result result = run_on_row(tx, SKV_GET, id, BYTES_EMPTY);
    struct bytes source = bytes_of(result.value, result.value_size);
    struct script_id actual = script_id_of(source);
    if (result.code == SKV_OK && strcmp(actual.hex, id->hex) == 0) {
        script_source_cache(id, source);
    }
    skv_result_free(&result);
    return touch(id);
}

static void release_source(void *source, bool committed)
{
    (void)committed;
    blob_unref(source);
}

bool script_source_find(struct tx *tx, const struct script_id *id, struct bytes *out)
{
    struct entry *entry = touch(id);
    if (entry == NULL) {
        entry = fetch(tx, id);
    }
    if (entry != NULL && out != NULL) {
        *out = blob_view(entry->source);
        tx_cleanup(tx, release_source, blob_ref(entry->source));
    }
    return entry != NULL;
}

struct deletion {
    struct skv_client *client;
    uint32_t timeout_ms;
    int code;
};

static void delete_rows(void *context)
{
    struct deletion *deletion = context;
    char prefix[ROW_KEY_BYTES];
    char why[STORE_ERROR_BYTES];
    struct skv_deletion_progress progress;
    struct skv_deletion_options options = {.size = sizeof(options),
                                           .prefix = prefix,
                                           .prefix_size = format_row_key(prefix, ""),
                                           .timeout_ms = deletion->timeout_ms};
    deletion->code = skv_delete_range(deletion->client, &options, &progress, why, sizeof(why));
}

void script_source_flush(struct tx *tx)
{
    struct deletion deletion = {store_client(tx_store(tx)), store_timeout_ms(tx_store(tx)), SKV_OK};
    fiber_offload(delete_rows, &deletion);
    if (deletion.code != SKV_OK) { /* other users rely on the cache, so this needs permission */
        tx_fail(tx, SKV_NOT_DONE, deletion.code);
    }
    shrink_cache(0);
}
