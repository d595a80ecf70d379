#include "gateway/redis/pubsub/message.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/codec.h"
#include "client/watch/watch_polling.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/pubsub/space.h"
#include "gateway/redis/storage/layout.h"

enum {
    HEADER_BYTES = 1 + 8,
    MESSAGE_TTL_MS = 5000, /* part of the stored format: see is_restored */
    READ_PAUSE_MS = 1000,
    MARKER_OPENS = 0x80,
    MARKER_CLOSES = 0x81,
};
static_assert(LAYOUT_PREFIX_BYTES_MAX + sizeof(CHANNELS_TAG "@") + SPACE_ID_DIGITS +
                      TOPIC_NAME_BYTES_MAX <=
                  SKV_KEY_BYTES_MAX,
              "the longest channel must have a valid key");

static uint64_t reads_paused_until_ms;

void channel_row_key(struct buf *out, const struct store *store, struct topic topic)
{
    buf_append_bytes(out, buf_view(&channel_space_of(store)->messages));
    buf_append_bytes(out,
                     topic.kind == TOPIC_PATTERN ? pattern_literal_prefix(topic.name) : topic.name);
}

static void put_markers(struct tx *tx, const struct bytes *keys, size_t count, bool is_before)
{
    for (size_t i = 0; i < count; i++) {
        struct bytes next = i + 1 < count ? keys[i + 1] : BYTES_EMPTY;
        size_t shared = 0;
        while (shared < keys[i].size && shared < next.size &&
               keys[i].data[shared] == next.data[shared]) {
            shared++;
        }
        uint8_t value[HEADER_BYTES] = {is_before ? MARKER_OPENS : MARKER_CLOSES};
        store_u64(value + 1, shared);
        tx_put_row(tx, keys[i], bytes_of(value, sizeof(value)), MESSAGE_TTL_MS);
    }
}

/* Strictly increasing within a run, because subscribers sort a large commit's messages by it. */
static uint64_t next_time_ns(const struct tx *tx)
{
    uint64_t now_ns = clock_wall_ns(clock_system());
    struct bytes last = tx_last_row_value(tx);
    uint64_t last_ns = last.size >= HEADER_BYTES ? load_u64(last.data + 1) : 0;
    return now_ns > last_ns ? now_ns : last_ns + 1;
}

void channel_publish(struct tx *tx, struct topic channel, struct bytes payload)
{
    static struct buf key; /* a local one would leak in an abort */
    uint8_t *value = tx_scratch(tx, HEADER_BYTES + payload.size, 1);
    value[0] = (uint8_t)channel.kind;
    store_u64(value + 1, next_time_ns(tx));
    if (payload.size > 0) {
        memcpy(value + HEADER_BYTES, payload.data, payload.size);
    }
    buf_clear(&key);
    channel_row_key(&key, tx_store(tx), channel);
    tx_put_row(tx, buf_view(&key), bytes_of(value, HEADER_BYTES + payload.size), MESSAGE_TTL_MS);
    tx_enclose_rows(tx, put_markers);
}

/* A restore writes a row with the TTL that it had left. The only other write that has less than the
 * full TTL is that of a cross-shard transaction, where the TTL starts at the prepare. */
static bool is_restored(const struct row_event *event)
{
    return event->change->ttl_ms < MESSAGE_TTL_MS && !event->is_transactional;
}

bool channel_message_parse(const struct row_event *event, struct channel_message *out)
{
    const struct skv_change *change = event->change;
    if (change->kind != SKV_CHANGE_PUT || is_restored(event)) {
        return false;
    }
    struct reader key = reader_of(bytes_of(change->key, change->key_size));
    struct reader value = reader_of(bytes_of(change->value, change->value_size));
    (void)get_bytes(&key, strlen(layout_prefix()) + strlen(CHANNELS_TAG));
    if (get_u8(&key) == '@') {
        (void)get_bytes(&key, SPACE_ID_DIGITS + 1);
    }
    uint8_t kind = get_u8(&value);
    out->channel = (struct topic){(enum topic_kind)kind, get_bytes(&key, reader_left(&key))};
    out->position = (struct message_position){change->version, get_u64(&value)};
    out->payload = get_bytes(&value, reader_left(&value));
    out->event_arrived_ms = 0;
    return !key.failed && !value.failed && (kind == TOPIC_CHANNEL || kind == TOPIC_SHARD_CHANNEL);
}

bool channel_marker_parse(const struct row_event *event, struct channel_marker *out)
{
    const struct skv_change *change = event->change;
    struct reader value = reader_of(bytes_of(change->value, change->value_size));
    uint8_t kind = get_u8(&value);
    *out = (struct channel_marker){kind == MARKER_OPENS, get_u64(&value)};
    return change->kind == SKV_CHANGE_PUT && event->is_transactional && reader_done(&value) &&
           (kind == MARKER_OPENS || kind == MARKER_CLOSES);
}

static int read_last_messages(struct store *store, const struct bytes *names, size_t count,
                              uint64_t *versions)
{
    struct buf *keys = mem_calloc(count, sizeof(*keys));
    struct skv_command *commands = mem_calloc(count, sizeof(*commands));
    struct skv_result *results = mem_calloc(count, sizeof(*results));
    for (size_t i = 0; i < count; i++) {
        fiber_yield_if_due();
        channel_row_key(&keys[i], store, (struct topic){TOPIC_CHANNEL, names[i]});
        commands[i] = (struct skv_command){.op = SKV_TTL,
                                           .key = keys[i].data,
                                           .key_size = keys[i].size,
                                           .timeout_ms = PUBSUB_WAIT_MS};
    }
    int code = store_run(store, commands, count, results);
    for (size_t i = 0; i < count; i++) {
        versions[i] = results[i].code == SKV_OK ? results[i].version : 0;
        skv_result_free(&results[i]);
        buf_deinit(&keys[i]);
    }
    free(results);
    free(commands);
    free(keys);
    return code;
}

struct position_probe {
    struct skv_client *client;
    struct buf key;
    int code;
    uint64_t version;
};

/* Pool thread. A new watch starts at the shard's current version, and needs no write permission. */
static void probe_position(void *context)
{
    struct position_probe *probe = context;
    struct skv_watch_options options = {
        .size = sizeof(options), .key = probe->key.data, .key_size = probe->key.size};
    struct skv_watch *watch = NULL;
    probe->code = skv_watch_open(probe->client, &options, PUBSUB_WAIT_MS, &watch, NULL, 0);
    if (probe->code == SKV_OK) {
        probe->version = watch_position(watch);
        skv_watch_close(watch);
    }
}

static int read_shard_version(struct store *store, const struct bytes *patterns, size_t count,
                              uint64_t *versions)
{
    struct position_probe probe = {.client = store_client(store)};
    channel_row_key(&probe.key, store, (struct topic){TOPIC_PATTERN, patterns[0]});
    fiber_offload(probe_position, &probe);
    buf_deinit(&probe.key);
    for (size_t i = 0; i < count; i++) {
        versions[i] = probe.version;
    }
    return probe.code;
}

void channel_read_versions(struct store *store, enum topic_kind kind, const struct bytes *names,
                           size_t count, uint64_t *versions)
{
    memset(versions, 0, count * sizeof(*versions));
    if (count == 0 || loop_monotonic_ms() < reads_paused_until_ms) {
        return;
    }
    int code = kind == TOPIC_PATTERN ? read_shard_version(store, names, count, versions)
                                     : read_last_messages(store, names, count, versions);
    if (store_is_outage(code)) {
        reads_paused_until_ms = loop_monotonic_ms() + READ_PAUSE_MS;
    }
}
