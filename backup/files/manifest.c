/* See manifest.h. */
#include "backup/files/manifest.h"

#include "backup/files/shard_file.h"
#include "base/crc32c.h"
#include "base/mutant.h"
#include "proto/access.h"
#include "proto/limits.h"
#include "proto/shard_hash.h"
#include <inttypes.h>
#include <jansson.h>
#include <openssl/evp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char moments[] = "each shard as of one moment";

/* Of the largest manifest there can be: a file that is longer is none, and need not be read. */
enum {
    LINE_BYTES_MAX = 1024,
    CA_BYTES_MAX = 16 * 1024 * 1024, /* with the records of its certificates, escaped */
    MANIFEST_BYTES_MAX = (SHARD_COUNT_MAX + 2) * LINE_BYTES_MAX + 2 * ROLES_BYTES_MAX +
                         CA_BYTES_MAX + 2 * SHARD_MAP_KEY_BYTES_MAX
};

void manifest_deinit(struct manifest *manifest)
{
    free(manifest->cluster);
    free(manifest->keyspace);
    free(manifest->shards);
    free(manifest->ca);
    shard_map_unref(manifest->map);
    saved_policy_deinit(&manifest->policy);
    *manifest = (struct manifest){0};
}

uint32_t manifest_hash_count(const struct manifest *manifest)
{
    return manifest->map != NULL ? manifest->map->hash_count : manifest->shard_count;
}

uint32_t manifest_shard_of(const struct manifest *manifest, struct bytes key)
{
    return manifest->map != NULL ? shard_map_find(manifest->map, key)
                                 : shard_of_key(key, manifest->shard_count);
}

struct key_interval manifest_keys(const struct manifest *manifest, uint32_t shard)
{
    if (manifest->map != NULL) {
        return shard_map_keys(manifest->map, shard);
    }
    return shard < manifest->shard_count ? KEY_INTERVAL_ALL : KEY_INTERVAL_NONE;
}

bool manifest_same_shard(const struct manifest *one, const struct manifest *other, uint32_t shard)
{
    return shard < one->shard_count && shard < other->shard_count &&
           manifest_hash_count(one) == manifest_hash_count(other) &&
           key_interval_equal(manifest_keys(one, shard), manifest_keys(other, shard));
}

uint64_t manifest_time_ms(const struct manifest *manifest)
{
    uint64_t time_ms = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        time_ms = manifest->shards[i].time_ms > time_ms ? manifest->shards[i].time_ms : time_ms;
    }
    return time_ms != 0 ? time_ms : manifest->ended_ms;
}

uint64_t manifest_latest_ms(const struct manifest *manifest)
{
    return manifest->linearizable ? manifest_time_ms(manifest) : manifest->ended_ms;
}

uint64_t manifest_file_bytes(const struct manifest *manifest)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        bytes += manifest->shards[i].file_bytes;
    }
    return bytes;
}

/* ---- out ---- */

static json_t *hex(uint64_t value)
{
    char text[17];
    (void)snprintf(text, sizeof(text), "%016" PRIx64, value);
    return json_string(text);
}

/* takes `line` */
static void put_line(struct buf *out, json_t *line)
{
    char *text = json_dumps(line, JSON_COMPACT | JSON_ENSURE_ASCII);
    buf_printf(out, "%s\n", text);
    free(text);
    json_decref(line);
}

static void put_crc(struct buf *out, size_t start)
{
    uint32_t crc = crc32c_extend(0, out->data + start, out->size - start);
    buf_printf(out, "{\"crc32c\":\"%08" PRIx32 "\"}\n", crc);
}

static void put_stored(json_t *line, const struct manifest_shard *shard)
{
    (void)json_object_set_new(line, "changes", json_boolean(shard->changes));
    (void)json_object_set_new(line, "stored_rows", json_integer((json_int_t)shard->stored.rows));
    (void)json_object_set_new(line, "stored_bytes", json_integer((json_int_t)shard->stored.bytes));
    (void)json_object_set_new(line, "stored_sum", hex(shard->stored.sum));
}

static json_t *json_of_map(const struct shard_map *map)
{
    struct buf packed = {0};
    shard_map_encode(map, 0, &packed);
    unsigned char *text = mem_alloc((packed.size + 2) / 3 * 4 + 1);
    (void)EVP_EncodeBlock(text, packed.data, (int)packed.size);
    json_t *json = json_string((const char *)text);
    buf_deinit(&packed);
    free(text);
    return json;
}

void manifest_encode(const struct manifest *manifest, struct buf *out)
{
    size_t start = out->size;
    int format = manifest->keyspace != NULL ? BACKUP_FORMAT_KEYSPACE
                 : manifest->map != NULL    ? BACKUP_FORMAT_ORDERED
                 : manifest->parent != 0    ? BACKUP_FORMAT_CHANGES
                                            : BACKUP_FORMAT;
    json_t *cluster = manifest->cluster != NULL ? json_string(manifest->cluster) : json_null();
    json_t *header = json_pack(
        "{s:i, s:o, s:o, s:I, s:I, s:s, s:I, s:I, s:I, s:s}", "shardkv_backup", format, "id",
        hex(manifest->id), "cluster", cluster, "begun_unix_ms", (json_int_t)manifest->begun_ms,
        "ended_unix_ms", (json_int_t)manifest->ended_ms, "program", SHARDKV_VERSION, "shards",
        (json_int_t)manifest->shard_count, "rows", (json_int_t)manifest->total.rows, "bytes",
        (json_int_t)manifest->total.bytes, "moments", moments);
    if (manifest->parent != 0) {
        (void)json_object_set_new(header, "parent", hex(manifest->parent));
    }
    if (manifest->keyspace != NULL) {
        (void)json_object_set_new(header, "keyspace", json_string(manifest->keyspace));
    }
    if (manifest->foundation != 0) {
        (void)json_object_set_new(header, "foundation", hex(manifest->foundation));
    }
    if (manifest->consistent) {
        (void)json_object_set_new(header, "consistent", json_true());
    }
    if (manifest->linearizable) {
        (void)json_object_set_new(header, "linearizable", json_true());
    }
    if (manifest->ttl_lag_ms != 0) {
        (void)json_object_set_new(header, "ttl_lag_ms",
                                  json_integer((json_int_t)manifest->ttl_lag_ms));
    }
    const struct clock_sample *clock = &manifest->clock;
    if (clock->stamp.term != 0) {
        (void)json_object_set_new(
            header, "clock",
            json_pack("{s:o, s:o, s:o, s:o, s:o}", "group", hex(clock->group), "term",
                      hex(clock->stamp.term), "log_time_us", hex(clock->stamp.time_us),
                      "earliest_us", hex(clock->earliest_us), "latest_us", hex(clock->latest_us)));
    }
    if (manifest->policy.recorded) {
        char *policy = saved_policy_to_text(&manifest->policy);
        (void)json_object_set_new(header, "policy", json_string(policy));
        free(policy);
    }
    if (manifest->ca != NULL) {
        (void)json_object_set_new(header, "ca", json_string(manifest->ca));
    }
    if (manifest->map != NULL) {
        (void)json_object_set_new(header, "shard_map", json_of_map(manifest->map));
    }
    put_line(out, header);
    for (uint32_t i = 0; i < manifest->shard_count; i++) {
        const struct manifest_shard *shard = &manifest->shards[i];
        char name[BACKUP_NAME_BYTES_MAX];
        shard_file_name(i, name);
        json_t *line =
            json_pack("{s:I, s:s, s:I, s:I, s:I, s:o, s:I, s:I, s:I}", "shard", (json_int_t)i,
                      "file", name, "file_bytes", (json_int_t)shard->file_bytes, "rows",
                      (json_int_t)shard->sums.rows, "bytes", (json_int_t)shard->sums.bytes, "sum",
                      hex(shard->sums.sum), "group", (json_int_t)shard->group, "moment",
                      (json_int_t)shard->moment, "change", (json_int_t)shard->change);
        if (manifest->parent != 0) {
            put_stored(line, shard);
        }
        if (shard->time_ms != 0) {
            (void)json_object_set_new(line, "unix_ms", json_integer((json_int_t)shard->time_ms));
        }
        put_line(out, line);
    }
    put_crc(out, start);
}

/* ---- in ---- */

static int say(int error, char *why, size_t why_size, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
static int say(int error, char *why, size_t why_size, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(why, why_size, format, arguments);
    va_end(arguments);
    return error;
}

static bool take_number(const json_t *object, const char *name, uint64_t *out)
{
    const json_t *value = json_object_get(object, name);
    bool good = json_is_integer(value) && json_integer_value(value) >= 0;
    *out = good ? (uint64_t)json_integer_value(value) : 0;
    return good;
}

static bool take_hex(const json_t *object, const char *name, uint64_t *out)
{
    const char *text = json_string_value(json_object_get(object, name));
    bool good = text != NULL && strlen(text) == 16 && strspn(text, "0123456789abcdef") == 16;
    *out = good ? strtoull(text, NULL, 16) : 0;
    return good;
}

/* The object in the next line; NULL: there is none, or the line has no end. gives */
static json_t *next_object(struct bytes text, size_t *at)
{
    const uint8_t *start = text.data + *at;
    const uint8_t *end = *at < text.size ? memchr(start, '\n', text.size - *at) : NULL;
    if (end == NULL) {
        return NULL;
    }
    *at += (size_t)(end - start) + 1;
    return json_loadb((const char *)start, (size_t)(end - start), JSON_REJECT_DUPLICATES, NULL);
}

/* Where the last line begins. */
static size_t last_line(struct bytes text)
{
    const uint8_t *before = text.size > 1 ? memrchr(text.data, '\n', text.size - 1) : NULL;
    return before != NULL ? (size_t)(before - text.data) + 1 : 0;
}

/* What its file has, in a backup with a parent. */
static bool take_stored(const json_t *object, struct manifest_shard *out)
{
    const json_t *changes = json_object_get(object, "changes");
    out->changes = json_is_true(changes);
    return json_is_boolean(changes) && take_number(object, "stored_rows", &out->stored.rows) &&
           take_number(object, "stored_bytes", &out->stored.bytes) &&
           take_hex(object, "stored_sum", &out->stored.sum);
}

static bool take_shard(const json_t *object, uint32_t index, struct manifest_shard *out)
{
    uint64_t shard = 0;
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(index, name);
    const char *file = json_string_value(json_object_get(object, "file"));
    return take_number(object, "shard", &shard) && shard == index && file != NULL &&
           strcmp(file, name) == 0 && take_number(object, "file_bytes", &out->file_bytes) &&
           take_number(object, "rows", &out->sums.rows) &&
           take_number(object, "bytes", &out->sums.bytes) &&
           take_hex(object, "sum", &out->sums.sum) && take_number(object, "group", &out->group) &&
           take_number(object, "moment", &out->moment) &&
           take_number(object, "change", &out->change) &&
           (json_object_get(object, "unix_ms") == NULL ||
            take_number(object, "unix_ms", &out->time_ms));
}

static bool take_clock(const json_t *object, struct clock_sample *out)
{
    return object == NULL ||
           (take_hex(object, "group", &out->group) && take_hex(object, "term", &out->stamp.term) &&
            take_hex(object, "log_time_us", &out->stamp.time_us) &&
            take_hex(object, "earliest_us", &out->earliest_us) &&
            take_hex(object, "latest_us", &out->latest_us));
}

static bool take_map(const json_t *object, struct manifest *out)
{
    const char *text = json_string_value(json_object_get(object, "shard_map"));
    size_t length = text != NULL ? strlen(text) : 0;
    if (length < 4 || length > MANIFEST_BYTES_MAX) {
        return false;
    }
    uint8_t *packed = mem_alloc(length);
    int padding = (text[length - 1] == '=') + (text[length - 2] == '=');
    int size = EVP_DecodeBlock(packed, (const unsigned char *)text, (int)length) - padding;
    bool good = size > 0 && shard_map_decode(NULL, bytes_of(packed, (size_t)size), &out->map) == 0;
    free(packed);
    return good && out->map->shard_count == out->shard_count;
}

static bool take_header(const json_t *object, uint64_t format, struct manifest *out)
{
    uint64_t shards = 0;
    const json_t *cluster = json_object_get(object, "cluster");
    const json_t *policy = json_object_get(object, "policy");
    const char *keyspace = json_string_value(json_object_get(object, "keyspace"));
    out->parent = 0;
    bool has_parent =
        format == BACKUP_FORMAT_CHANGES ||
        (format == BACKUP_FORMAT_ORDERED && json_object_get(object, "parent") != NULL);
    bool good = take_hex(object, "id", &out->id) &&
                (format == BACKUP_FORMAT_KEYSPACE) == (keyspace != NULL) &&
                (!has_parent || (take_hex(object, "parent", &out->parent) && out->parent != 0)) &&
                take_number(object, "begun_unix_ms", &out->begun_ms) &&
                take_number(object, "ended_unix_ms", &out->ended_ms) &&
                take_number(object, "rows", &out->total.rows) &&
                take_number(object, "bytes", &out->total.bytes) &&
                take_number(object, "shards", &shards) && shards > 0 && shards <= SHARD_COUNT_MAX &&
                (json_is_null(cluster) || json_is_string(cluster)) &&
                (json_object_get(object, "foundation") == NULL ||
                 take_hex(object, "foundation", &out->foundation)) &&
                (json_object_get(object, "ttl_lag_ms") == NULL ||
                 take_number(object, "ttl_lag_ms", &out->ttl_lag_ms)) &&
                take_clock(json_object_get(object, "clock"), &out->clock) &&
                (policy == NULL || saved_policy_from_text(json_string_value(policy), &out->policy));
    if (good) {
        out->cluster = json_is_string(cluster) ? mem_strdup(json_string_value(cluster)) : NULL;
        out->keyspace = keyspace != NULL ? mem_strdup(keyspace) : NULL;
        const char *ca = json_string_value(json_object_get(object, "ca"));
        out->ca = ca != NULL ? mem_strdup(ca) : NULL;
        out->consistent = json_is_true(json_object_get(object, "consistent"));
        out->linearizable = json_is_true(json_object_get(object, "linearizable"));
        out->shard_count = (uint32_t)shards;
        out->shards = mem_calloc(shards, sizeof(*out->shards));
    }
    return good;
}

static int take_lines(struct bytes text, struct manifest *out, char *why, size_t why_size)
{
    size_t at = 0;
    uint64_t format = 0;
    json_t *header = next_object(text, &at);
    bool good = take_number(header, "shardkv_backup", &format);
    if (good && (format < BACKUP_FORMAT || format > BACKUP_FORMAT_KEYSPACE)) {
        json_decref(header);
        return say(ERR_UNSUPPORTED, why, why_size,
                   "the backup has format %" PRIu64 ", but this shardctl supports formats up to "
                   "%d",
                   format, BACKUP_FORMAT_KEYSPACE);
    }
    good = good && take_header(header, format, out) &&
           (format != BACKUP_FORMAT_ORDERED || take_map(header, out));
    json_decref(header);
    if (!good) {
        return say(ERR_INVALID, why, why_size, "line 1 is not a valid manifest header");
    }
    for (uint32_t i = 0; i < out->shard_count; i++) {
        json_t *line = next_object(text, &at);
        good = take_shard(line, i, &out->shards[i]);
        out->shards[i].stored = out->shards[i].sums;
        good = good && (out->parent == 0 || take_stored(line, &out->shards[i]));
        json_decref(line);
        if (!good) {
            return say(ERR_INVALID, why, why_size,
                       "line %" PRIu32 " is not a valid entry for shard %" PRIu32, i + 2, i);
        }
    }
    return at == last_line(text)
               ? 0
               : say(ERR_INVALID, why, why_size, "unexpected line %" PRIu32 " after the last shard",
                     out->shard_count + 2);
}

/* Of all before it, which is looked at first: whatever was changed, this says so. */
static bool checksum_is_right(struct bytes text)
{
    if (last_line(text) == 0) {
        return false;
    }
    struct buf expected = {0};
    buf_append(&expected, text.data, last_line(text));
    put_crc(&expected, 0);
    bool right = bytes_equal(buf_view(&expected), text);
    buf_deinit(&expected);
    return right;
}

int manifest_decode(struct bytes text, struct manifest *out, char *why, size_t why_size)
{
    static const char start[] = "{\"shardkv_backup\":";
    *out = (struct manifest){0};
    if (!bytes_has_prefix(text, bytes_of_string(start))) {
        return say(ERR_INVALID, why, why_size, "not a backup manifest");
    }
    if (!checksum_is_right(text) && !MUTANT(backup_manifest_not_verified)) {
        return say(ERR_INVALID, why, why_size,
                   "checksum mismatch: the file was truncated or modified");
    }
    int error = take_lines(text, out, why, why_size);
    if (error != 0) {
        manifest_deinit(out);
    }
    return error;
}

/* ---- the file ---- */

bool manifest_write(const struct manifest *manifest, struct place *place, const char *folder)
{
    struct buf text = {0};
    char name[BACKUP_PATH_BYTES_MAX];
    place_name(folder, BACKUP_MANIFEST_NAME, name);
    manifest_encode(manifest, &text);
    bool good = place->ops->seal(place, name, buf_view(&text));
    buf_deinit(&text);
    return good;
}

int manifest_read(struct place *place, const char *folder, struct manifest *out, char *why,
                  size_t why_size)
{
    struct buf text = {0};
    char name[BACKUP_PATH_BYTES_MAX];
    char what[BACKUP_WHY_BYTES];
    place_name(folder, BACKUP_MANIFEST_NAME, name);
    *out = (struct manifest){0};
    place->absent = false;
    bool readable = place_read_all(place, name, MANIFEST_BYTES_MAX, &text);
    int error = readable        ? manifest_decode(buf_view(&text), out, what, sizeof(what))
                : place->absent ? ERR_NOT_FOUND
                                : say(ERR_IO, what, sizeof(what), "%s", place->why);
    buf_deinit(&text);
    if (error == ERR_NOT_FOUND) {
        return say(error, why, why_size, "%s", BACKUP_NO_MANIFEST);
    }
    return error != 0 ? say(error, why, why_size, BACKUP_MANIFEST_NAME ": %s", what) : 0;
}
