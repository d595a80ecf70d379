/* See config_file.h. What is read is judged like a config from the wire, by config_decode. */
#include "shardctl/config/config_file.h"

#include "backup/formats/encoding.h"
#include "base/crc32c.h"
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Releases before 0.4 refuse the second, so they cannot restore a file without its ranges. */
enum { FORMAT_HASHED = 1, FORMAT_RANGES = 2 };

void config_file_deinit(struct config_file *file)
{
    for (size_t i = 0; i < file->config_count; i++) {
        config_free(file->configs[i]);
    }
    free(file->configs);
    *file = (struct config_file){0};
}

/* ---- out ------------------------------------------------------------------------------------- */

static json_t *hex(uint64_t value)
{
    char text[17];
    (void)snprintf(text, sizeof(text), "%016" PRIx64, value);
    return json_string(text);
}

static json_t *numbers(const uint64_t *items, uint32_t count)
{
    json_t *array = json_array();
    for (uint32_t i = 0; i < count; i++) {
        (void)json_array_append_new(array, json_integer((json_int_t)items[i]));
    }
    return array;
}

static json_t *group_json(const struct config_group *group)
{
    json_t *replicas = json_array();
    for (uint32_t i = 0; i < group->replica_count; i++) {
        (void)json_array_append_new(replicas,
                                    json_pack("{s:I, s:s}", "id", (json_int_t)group->replicas[i].id,
                                              "address", group->replicas[i].address));
    }
    return json_pack("{s:I, s:o, s:b, s:I, s:o}", "id", (json_int_t)group->id, "foundation",
                     hex(group->foundation), "departed", group->departed, "members_index",
                     (json_int_t)group->members_index, "replicas", replicas);
}

/* NULL: the map is that of the previous line. */
static json_t *map_json(const struct shard_map *map, const struct config *before)
{
    uint64_t known = before != NULL ? before->map->version : SHARD_MAP_FIRST_VERSION;
    if (map->version == known) {
        return NULL;
    }
    struct buf bytes = {0};
    struct buf text = {0};
    shard_map_encode(map, known < map->version ? known : 0, &bytes);
    encoding_encode(ENCODING_BASE64, buf_view(&bytes), &text);
    json_t *json = json_stringn((const char *)text.data, text.size);
    buf_deinit(&bytes);
    buf_deinit(&text);
    return json;
}

static json_t *config_json(const struct config *config, const struct config *before)
{
    json_t *groups = json_array();
    for (uint32_t i = 0; i < config->group_count; i++) {
        (void)json_array_append_new(groups, group_json(&config->groups[i]));
    }
    return json_pack("{s:I, s:o, s:o, s:o, s:o*}", "number", (json_int_t)config->number, "owners",
                     numbers(config->owners, config->shard_count), "sources",
                     numbers(config->sources, config->shard_count), "groups", groups, "map",
                     map_json(config->map, before));
}

/* takes `line` */
static void put_line(struct buf *out, json_t *line)
{
    char *text = json_dumps(line, JSON_COMPACT | JSON_ENSURE_ASCII);
    buf_append_bytes(out, bytes_of_string(text));
    buf_append_bytes(out, bytes_of_string("\n"));
    free(text);
    json_decref(line);
}

void config_file_encode(const struct config_file *file, struct buf *out)
{
    size_t start = out->size;
    uint32_t shard_count = file->config_count > 0 ? file->configs[0]->map->hash_count : 0;
    int format = FORMAT_HASHED;
    for (size_t i = 0; i < file->config_count; i++) {
        format = file->configs[i]->map->version != SHARD_MAP_FIRST_VERSION ? FORMAT_RANGES : format;
    }
    put_line(out, json_pack("{s:i, s:o, s:o, s:I, s:I}", "shardkv_configs", format, "cluster",
                            hex(file->cluster_id), "foundation", hex(file->foundation), "shards",
                            (json_int_t)shard_count, "configs", (json_int_t)file->config_count));
    for (size_t i = 0; i < file->config_count; i++) {
        put_line(out, config_json(file->configs[i], i > 0 ? file->configs[i - 1] : NULL));
    }
    char checksum[16];
    (void)snprintf(checksum, sizeof(checksum), "%08" PRIx32,
                   crc32c_extend(0, out->data + start, out->size - start));
    put_line(out, json_pack("{s:s}", "crc32c", checksum));
}

/* ---- in -------------------------------------------------------------------------------------- */

static bool take_number(const json_t *object, const char *name, uint64_t *out)
{
    const json_t *value = json_object_get(object, name);
    *out = json_is_integer(value) ? (uint64_t)json_integer_value(value) : 0;
    return json_is_integer(value) && json_integer_value(value) >= 0;
}

static bool take_hex(const json_t *object, const char *name, uint64_t *out)
{
    const char *text = json_string_value(json_object_get(object, name));
    char *end = NULL;
    *out = text != NULL ? strtoull(text, &end, 16) : 0;
    return text != NULL && strlen(text) == 16 && *end == '\0';
}

static bool take_table(const json_t *object, const char *name, uint64_t *out, uint32_t count)
{
    const json_t *array = json_object_get(object, name);
    if (json_array_size(array) != count) {
        return false;
    }
    for (uint32_t i = 0; i < count; i++) {
        const json_t *value = json_array_get(array, i);
        if (!json_is_integer(value) || json_integer_value(value) < 0) {
            return false;
        }
        out[i] = (uint64_t)json_integer_value(value);
    }
    return true;
}

static bool take_group(const json_t *object, struct config_group *out)
{
    const json_t *replicas = json_object_get(object, "replicas");
    const json_t *departed = json_object_get(object, "departed");
    bool good = take_number(object, "id", &out->id) &&
                take_number(object, "members_index", &out->members_index) &&
                take_hex(object, "foundation", &out->foundation) && json_is_boolean(departed) &&
                json_array_size(replicas) <= GROUP_REPLICAS_MAX;
    out->departed = json_is_true(departed);
    for (size_t i = 0; good && i < json_array_size(replicas); i++) {
        const json_t *replica = json_array_get(replicas, i);
        const char *address = json_string_value(json_object_get(replica, "address"));
        struct config_replica *to = &out->replicas[out->replica_count++];
        good = take_number(replica, "id", &to->id) && address != NULL &&
               strlen(address) < sizeof(to->address);
        if (good) {
            memcpy(to->address, address, strlen(address) + 1);
        }
    }
    return good;
}

static bool take_map(const json_t *line, const struct config *before, struct config *config)
{
    const json_t *text = json_object_get(line, "map");
    if (before != NULL) {
        config_set_map(config, before->map);
    }
    if (!json_is_string(text)) {
        return text == NULL;
    }
    const struct shard_map *map = NULL;
    struct buf bytes = {0};
    bool good =
        encoding_decode(ENCODING_BASE64, bytes_of_string(json_string_value(text)), &bytes) == 0 &&
        shard_map_decode(config->map, buf_view(&bytes), &map) == 0 &&
        map->hash_count == config->map->hash_count && map->shard_count <= SHARD_COUNT_MAX;
    if (good) {
        config_set_map(config, map);
    }
    shard_map_unref(map);
    buf_deinit(&bytes);
    return good;
}

/* gives; NULL: the line is no config. */
static struct config *take_config(const json_t *line, uint32_t hash_count,
                                  const struct config *before)
{
    uint64_t number = 0;
    const json_t *groups = json_object_get(line, "groups");
    if (!take_number(line, "number", &number) || json_array_size(groups) > GROUPS_MAX) {
        return NULL;
    }
    struct config *config = config_create(number, hash_count);
    config->groups = mem_calloc(json_array_size(groups) + 1, sizeof(*config->groups));
    bool good = take_map(line, before, config) &&
                take_table(line, "owners", config->owners, config->shard_count) &&
                take_table(line, "sources", config->sources, config->shard_count);
    for (size_t i = 0; good && i < json_array_size(groups); i++) {
        good = take_group(json_array_get(groups, i), &config->groups[config->group_count++]);
    }
    struct config *judged = NULL;
    struct buf bytes;
    buf_init(&bytes);
    if (good) {
        config_encode(config, &bytes);
        good = config_decode(buf_view(&bytes), &judged) == 0;
    }
    buf_deinit(&bytes);
    if (good) {
        config_set_map(judged, config->map); /* lines with the same map share it */
    }
    config_free(config);
    return good ? judged : NULL;
}

/* The next line, without its end; false: there is none, or it has no end. */
static bool next_line(struct bytes bytes, size_t *at, struct bytes *out)
{
    const uint8_t *start = bytes.data + *at;
    const uint8_t *end = *at < bytes.size ? memchr(start, '\n', bytes.size - *at) : NULL;
    if (end == NULL) {
        return false;
    }
    *out = bytes_of(start, (size_t)(end - start));
    *at += out->size + 1;
    return true;
}

/* gives; NULL: not an object of JSON. */
static json_t *parse(struct bytes line)
{
    return json_loadb((const char *)line.data, line.size, JSON_REJECT_DUPLICATES, NULL);
}

struct header {
    uint64_t format, shards, configs;
};

static bool take_header(struct bytes line, struct config_file *out, struct header *header)
{
    json_t *object = parse(line);
    bool good = take_number(object, "shardkv_configs", &header->format) &&
                take_number(object, "shards", &header->shards) &&
                take_number(object, "configs", &header->configs) &&
                take_hex(object, "cluster", &out->cluster_id) &&
                take_hex(object, "foundation", &out->foundation);
    json_decref(object);
    return good;
}

static bool checksum_is_right(struct bytes bytes, size_t at)
{
    struct bytes line;
    size_t end = at;
    char wanted[16];
    json_t *object = next_line(bytes, &end, &line) ? parse(line) : NULL;
    const char *text = json_string_value(json_object_get(object, "crc32c"));
    (void)snprintf(wanted, sizeof(wanted), "%08" PRIx32, crc32c_extend(0, bytes.data, at));
    bool right = text != NULL && strcmp(text, wanted) == 0 && end == bytes.size;
    json_decref(object);
    return right;
}

static int take_configs(struct bytes bytes, size_t *at, const struct header *header,
                        struct config_file *out, char *why, size_t why_size)
{
    for (uint64_t i = 0; i < header->configs; i++) {
        struct bytes line;
        json_t *object = next_line(bytes, at, &line) ? parse(line) : NULL;
        struct config *config =
            take_config(object, (uint32_t)header->shards, i > 0 ? out->configs[i - 1] : NULL);
        uint64_t before = i == 0 ? 0 : out->configs[i - 1]->number;
        json_decref(object);
        if (config == NULL || config->number <= before) {
            (void)snprintf(why, why_size, "line %" PRIu64 " is not the config after %" PRIu64,
                           i + 2, before);
            config_free(config);
            return ERR_INVALID;
        }
        out->configs = mem_realloc(out->configs, (i + 1) * sizeof(*out->configs));
        out->configs[i] = config;
        out->config_count++;
    }
    return 0;
}

int config_file_decode(struct bytes bytes, struct config_file *out, char *why, size_t why_size)
{
    struct header header = {0};
    struct bytes line;
    size_t at = 0;
    *out = (struct config_file){0};
    if (!next_line(bytes, &at, &line) || !take_header(line, out, &header)) {
        (void)snprintf(why, why_size, "not a file written by 'shardctl config save'");
        return ERR_INVALID;
    }
    if (header.format < FORMAT_HASHED || header.format > FORMAT_RANGES || header.shards == 0 ||
        header.shards > SHARD_COUNT_MAX) {
        (void)snprintf(why, why_size,
                       "this version does not support format %" PRIu64 " with %" PRIu64 " shards",
                       header.format, header.shards);
        return ERR_INVALID;
    }
    int error = take_configs(bytes, &at, &header, out, why, why_size);
    if (error == 0 && !checksum_is_right(bytes, at)) {
        (void)snprintf(why, why_size, "checksum mismatch: the file was truncated or modified");
        error = ERR_INVALID;
    }
    if (error != 0) {
        config_file_deinit(out);
    }
    return error;
}
