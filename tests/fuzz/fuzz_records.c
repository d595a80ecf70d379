/* Small parsers of tokens, credentials, stored rows and files. The first byte selects the parser.
 * Checksums are always 0, so that mutations get past them. */
#include "fuzz.h"

#include "client/lock/record.h"
#include "client/scan/scan_range.h"
#include "client/snapshot/cluster_snapshot.h"
#include "client/watch/watch_internal.h"
#include "cluster/policy/roles.h"
#include "gateway/redis/pubsub/message.h"
#include "mapreduce/job_snapshot.h"
#include "mapreduce/runs.h"
#include "server/auth/forwarded.h"
#include "shardctl/config/config_file.h"
#include "shardctl/keys/txn_syntax.h"
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

const size_t fuzz_input_bytes_max = 2048;

/* NOLINTBEGIN(bugprone-reserved-identifier) */
uint32_t __wrap_crc32c_extend(uint32_t crc, const void *data, size_t size);
uint32_t __wrap_crc32c_extend(uint32_t crc, const void *data, size_t size)
{
    (void)crc;
    (void)data;
    (void)size;
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static bool is_suffix(struct bytes part, struct bytes whole)
{
    return part.size == 0 ||
           (part.size <= whole.size && part.data + part.size == whole.data + whole.size);
}

/* ---- each parser returns whether it accepts the input ---- */

static bool parse_scan_cursor(struct bytes input)
{
    struct bytes last;
    bool valid = scan_cursor_decode(&(struct scan_range){0}, input, &last) == 0;
    ASSERT(!valid || is_suffix(last, input));
    return valid;
}

static bool parse_watch_token(struct bytes input)
{
    const struct router_identity cluster = {.instance_id = 7};
    struct skv_watch watch = {.what = WATCH_PREFIX, .hash_count = 2};
    if (watch__token_decode(&watch, cluster, input) != 0) {
        return false;
    }
    uint64_t after = watch.parts.items[1]->after;
    uint64_t span_bytes = watch.received.bytes;
    struct buf again = {0};
    watch__token_encode(&watch, cluster, &again);
    watch__free_parts(&watch);
    int error = watch__token_decode(&watch, cluster, buf_view(&again));
    ASSERT(error == 0 && watch.parts.items[1]->after == after);
    ASSERT(watch.received.bytes == span_bytes);
    watch__free_parts(&watch);
    buf_deinit(&again);
    return true;
}

static bool parse_forwarded(struct bytes input)
{
    struct certificate certificate;
    struct bytes names;
    bool valid = forwarded_decode(input, &certificate, &names);
    ASSERT(!valid || names.size == 0 ||
           (is_suffix(names, input) && names.data[names.size - 1] == '\0'));
    return valid;
}

static bool parse_certificate(struct bytes input)
{
    struct certificate certificate;
    bool valid = certificate_parse(input, &certificate);
    ASSERT(!valid || certificate.expires_ms != 0); /* 0 would never expire */
    return valid;
}

static bool parse_roles(struct bytes input)
{
    struct roles roles;
    struct buf again = {0};
    roles_init(&roles);
    bool valid = roles_decode(input, &roles) == 0;
    if (valid) {
        roles_encode(&roles, &again);
        roles_deinit(&roles);
        int error = roles_decode(buf_view(&again), &roles);
        ASSERT(error == 0);
    }
    roles_deinit(&roles);
    buf_deinit(&again);
    return valid;
}

static bool parse_lock(struct bytes input)
{
    struct lock_record record;
    bool valid = lock_record_decode(input, &record);
    ASSERT(!valid || is_suffix(record.value, input));
    return valid;
}

static bool parse_channel_row(struct bytes input)
{
    const struct skv_change change = {.kind = SKV_CHANGE_PUT,
                                      .key = input.data,
                                      .key_size = input.size,
                                      .value = input.data,
                                      .value_size = input.size};
    const struct row_event event = {.change = &change, .is_transactional = true};
    struct channel_message message;
    struct channel_marker marker;
    bool is_message = channel_message_parse(&event, &message);
    bool is_marker = channel_marker_parse(&event, &marker);
    ASSERT(!is_message || (!is_marker && is_suffix(message.payload, input)));
    return is_message || is_marker;
}

static bool parse_job_snapshot(struct bytes input)
{
    json_t *row = json_loadb((const char *)input.data, input.size, 0, NULL);
    struct cluster_snapshot snapshot;
    bool valid = job_snapshot_decode(row, &snapshot);
    ASSERT(valid == (snapshot.shard_count > 0));
    cluster_snapshot_free(&snapshot);
    json_decref(row);
    return valid;
}

static bool parse_run(struct bytes input)
{
    int fd = memfd_create("run", 0);
    ssize_t written = input.size > 0 ? write(fd, input.data, input.size) : 0;
    ASSERT(fd >= 0 && written == (ssize_t)input.size);
    struct merge *merge = merge_create();
    bool valid = merge_add(merge, fd, 0) == 0;
    (void)!merge_add(merge, fd, 1);
    size_t total = 0;
    for (struct bytes key; merge_next_key(merge, &key); total += key.size) {
        for (struct bytes value; merge_next_value(merge, &value);) {
            total += value.size;
        }
    }
    ASSERT_CMP(total, <=, input.size);
    size_t corrupt_run = 0;
    valid = valid && merge_error(merge, &corrupt_run) == 0;
    merge_destroy(merge);
    (void)close(fd);
    return valid;
}

static bool parse_config_file(struct bytes input)
{
    struct config_file file;
    struct buf again = {0};
    char why[256] = "";
    if (config_file_decode(input, &file, why, sizeof(why)) != 0) {
        ASSERT(why[0] != '\0');
        return false;
    }
    config_file_encode(&file, &again);
    config_file_deinit(&file);
    buf_deinit(&again);
    return true;
}

static bool parse_step(struct bytes input)
{
    struct buf text = {0};
    bool valid = false;
    buf_append_bytes(&text, input);
    put_u8(&text, 0);
    for (int literal = 0; literal < 2; literal++) {
        struct typed_step step;
        valid = typed_step_parse((const char *)text.data, literal, &step) == NULL || valid;
        ASSERT_CMP(step.key.size + step.value.size, <=, input.size);
        typed_step_deinit(&step);
    }
    buf_deinit(&text);
    return valid;
}

/* ---- seeds ---- */

static const char CERTIFICATE[] =
    "-----BEGIN CERTIFICATE-----\n"
    "MIHWMIGJAhQREQxvRuCj4GGOX6W4t6tefcIOzjAFBgMrZXAwDjEMMAoGA1UEAwwD\n"
    "YW5uMB4XDTI2MTIzMTAxNTg0NloXDTI3MDEwMTAxNTg0NlowDjEMMAoGA1UEAwwD\n"
    "YW5uMCowBQYDK2VwAyEAfAr6Nb8OU7GjuiEI9kJX19mp7vPX5QVeq/1AsjhhGOcw\n"
    "BQYDK2VwA0EAEPI5zPBjNz06rEZpbaIWs2Zgo7EwwstFGGPOFmmtPKLHtbZ+2dnc\n"
    "zr2WpsN6x0CCbj6vsLFsWomMSZPnpiH6BA==\n"
    "-----END CERTIFICATE-----\n";

static void seed_forwarded(struct buf *out)
{
    struct certificate certificate;
    bool valid = certificate_parse(bytes_of_string(CERTIFICATE), &certificate);
    ASSERT(valid);
    forwarded_encode(&(struct rpc_caller){.common_name = "ann"}, &certificate, out);
}

static void seed_roles(struct buf *out)
{
    static const enum roles_change_kind kinds[] = {ROLES_USER_ADD, ROLES_ROLE_ADD, ROLES_ROLE_GRANT,
                                                   ROLES_USER_GRANT};
    struct roles roles;
    roles_init(&roles);
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        const struct roles_change change = {
            .kind = kinds[i], .user = "ann", .role = "r", .rights = RIGHT_READ};
        char why[256];
        int error = roles_change(&roles, &change, why, sizeof(why));
        ASSERT(error == 0);
    }
    hosts_add_address(&roles.hosts, "a.test:1", 1);
    roles_encode(&roles, out);
    roles_deinit(&roles);
}

#define SEED(text) .seed = {.data = (const uint8_t *)(text), .size = sizeof(text) - 1}

static const struct {
    bool (*parse)(struct bytes input);
    struct bytes seed;
    void (*make_seed)(struct buf *out);
} PARSERS[] = {
    {parse_scan_cursor, SEED("\1\0\0\0\0key")},
    {parse_watch_token, SEED("\1\0\0\0\0\2\5\1\6\2")},
    {parse_forwarded, .make_seed = seed_forwarded},
    {parse_certificate, SEED(CERTIFICATE)},
    {parse_roles, .make_seed = seed_roles},
    {parse_lock, SEED("00112233445566778899aabbccddeeff 12 value")},
    {parse_channel_row, SEED("\x80\3\0\0\0\0\0\0\0")},
    {parse_job_snapshot, SEED("{\"id\":\"1f\",\"prefix\":\"\",\"shards\":[1,2],"
                              "\"groups\":[{\"id\":1,\"index\":5,\"addresses\":\"a.test:1\"}]}")},
    {parse_run, SEED("\1\0\0\0k\2\0\0\0v\0\0\0\0\1\0\0\0k\2\0\0\0w\0\0\0\0"
                     "\16\0\0\0\0\0\0\0\0\0\0\0\34\0\0\0\0\0\0\0\0\0\0\0\2\0\0\0SMR1")},
    {parse_config_file,
     SEED("{\"shardkv_configs\":1,\"cluster\":\"0000000000000001\","
          "\"foundation\":\"0000000000000002\",\"shards\":2,\"configs\":1}\n"
          "{\"number\":1,\"owners\":[1,1],\"sources\":[0,0],\"groups\":[{\"id\":1,"
          "\"foundation\":\"0000000000000003\",\"departed\":false,\"members_index\":1,"
          "\"replicas\":[{\"id\":1,\"address\":\"a.test:1\"}]}]}\n{\"crc32c\":\"00000000\"}\n")},
    {parse_step, SEED("put --ttl=5s \"a key\" 'a value'")},
    {parse_watch_token, SEED("\3\0\0\0\0\2\2\0\1a\1\1m\2\5\2\0\0\1b\0\0\5\1\6\2\7\0\0\0\0\0\0\0")},
};
enum { PARSER_COUNT = sizeof(PARSERS) / sizeof(PARSERS[0]) };

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    uint32_t index = fuzz_choice(&reader, PARSER_COUNT);
    (void)PARSERS[index].parse(fuzz_take(&reader, input.size));
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    if (index >= PARSER_COUNT) {
        return false;
    }
    put_u8(out, (uint8_t)index);
    size_t start = out->size;
    buf_append_bytes(out, PARSERS[index].seed);
    if (PARSERS[index].make_seed != NULL) {
        PARSERS[index].make_seed(out);
    }
    bool valid = PARSERS[index].parse(bytes_of(out->data + start, out->size - start));
    ASSERT(valid);
    return true;
}
