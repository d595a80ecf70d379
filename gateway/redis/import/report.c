/* Names the keys that differ or cannot be copied. */
#include "gateway/redis/import/internal.h"

#include <ctype.h>
#include <inttypes.h>
#include <xxhash.h>

enum { PRINTED_KEY_BYTES_MAX = 200 };

/* The key is quoted as redis-cli reads it. */
void import__report_key(const struct import *import, struct bytes key, const char *text)
{
    struct buf line = {0};
    buf_printf(&line, IMPORT_PROGRAM ": db %u, key \"", import->db);
    for (size_t i = 0; i < key.size && i < PRINTED_KEY_BYTES_MAX; i++) {
        uint8_t byte = key.data[i];
        buf_printf(&line, isprint(byte) && byte != '"' && byte != '\\' ? "%c" : "\\x%02x", byte);
    }
    buf_printf(&line, "\"%s: %s\n", key.size > PRINTED_KEY_BYTES_MAX ? "..." : "", text);
    (void)fwrite(line.data, 1, line.size, stderr);
    buf_deinit(&line);
}

static XXH128_hash_t hash_loss(const struct import *import, struct bytes key, enum import_loss loss)
{
    return XXH3_128bits_withSeed(key.data, key.size,
                                 (uint64_t)loss * LAYOUT_DATABASES + import->db);
}

static bool has_hash(const void *item, const void *hash)
{
    return XXH128_cmp(item, hash) == 0;
}

static bool is_reported(const struct import *import, XXH128_hash_t hash)
{
    return hash_table_find(&import->losses, hash.low64, has_hash, &hash) != NULL;
}

/* False: the loss was already known. */
static bool add_loss(struct import *import, XXH128_hash_t hash)
{
    if (is_reported(import, hash)) {
        return false;
    }
    hash_table_add(&import->losses, hash.low64, mem_dup(&hash, sizeof(hash)));
    import->loss_count++;
    return true;
}

void import__report_server_loss(struct import *import, const char *text)
{
    if (add_loss(import, XXH3_128bits_withSeed(text, strlen(text), UINT64_MAX))) {
        fprintf(stderr, IMPORT_PROGRAM ": %s\n", text);
    }
}

void import__report_loss(struct import *import, struct bytes key, enum import_loss loss,
                         const char *reason)
{
    if (!add_loss(import, hash_loss(import, key, loss))) {
        return;
    }
    char text[512];
    snprintf(text, sizeof(text), "%s%s", loss == IMPORT_LOSS_TOTAL ? "not copied: " : "", reason);
    import__report_key(import, key, text);
}

bool import__is_uncopyable(const struct import *import, struct bytes key)
{
    return is_reported(import, hash_loss(import, key, IMPORT_LOSS_TOTAL));
}

bool import__admit_key(struct import *import, struct bytes key)
{
    if (!layout_key_fits(key)) {
        import__report_loss(import, key, IMPORT_LOSS_TOTAL, "the key is too long for the gateway");
    }
    return !import__is_uncopyable(import, key);
}

bool import__admit_database(struct import *import, uint64_t db)
{
    if (db >= LAYOUT_DATABASES) {
        char text[128];
        snprintf(text, sizeof(text),
                 "db %" PRIu64 ": not copied: the gateway has databases 0 to %d", db,
                 LAYOUT_DATABASES - 1);
        import__report_server_loss(import, text);
    }
    return db < LAYOUT_DATABASES;
}

bool import__summarize_losses(const struct import *import)
{
    if (import->loss_count > 0) {
        fprintf(stderr,
                IMPORT_PROGRAM ": items that cannot be copied completely: %" PRIu64
                               " (listed above)\n",
                import->loss_count);
    }
    return import->loss_count == 0;
}

void import__free_losses(struct import *import)
{
    for (size_t i = 0; i < hash_table_count(&import->losses); i++) {
        free(hash_table_at(&import->losses, i));
    }
    hash_table_deinit(&import->losses);
    import->loss_count = 0;
}
