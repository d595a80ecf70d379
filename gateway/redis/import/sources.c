/* Finds the primaries of a Redis Cluster. A standalone Redis is one source that has all slots. */
#include "gateway/redis/import/internal.h"

#include "base/clock.h"
#include "base/threads/thread.h"

#include <xxhash.h>

#define SETTLE_NS NS_PER_S
#define UNSETTLED UINT64_MAX

enum { NODE_ID, NODE_ADDRESS, NODE_FLAGS, NODE_FIELDS = 8 }; /* in CLUSTER NODES; slots follow */

struct node_line {
    const char *fields[NODE_FIELDS];
    uint8_t slots[IMPORT_SLOTS / 8];
    bool has_slots;
    bool is_migrating;
};

static unsigned slot_of(struct bytes key)
{
    const uint8_t *open = key.size > 0 ? memchr(key.data, '{', key.size) : NULL;
    const uint8_t *close =
        open != NULL ? memchr(open, '}', key.size - (size_t)(open - key.data)) : NULL;
    if (close != NULL && close > open + 1) {
        key = bytes_of(open + 1, (size_t)(close - open - 1));
    }
    unsigned crc = 0; /* CRC-16/XMODEM */
    for (size_t i = 0; i < key.size; i++) {
        crc ^= (unsigned)key.data[i] << 8;
        for (int bit = 0; bit < 8; bit++) {
            crc = (crc << 1) ^ ((crc & 0x8000) != 0 ? 0x1021 : 0);
        }
    }
    return crc % IMPORT_SLOTS;
}

bool source_owns_slot(const struct source *source, size_t slot)
{
    return (source->slots[slot / 8] >> slot % 8 & 1) != 0;
}

bool import__owns_key(const struct import *import, const struct source *source, struct bytes key)
{
    return !import->is_cluster || source_owns_slot(source, slot_of(key));
}

size_t import__source_of(const struct import *import, struct bytes key)
{
    unsigned slot = import->sources.count > 1 ? slot_of(key) : 0;
    for (size_t i = 1; i < import->sources.count; i++) {
        if (source_owns_slot(&import->sources.items[i], slot)) {
            return i;
        }
    }
    return 0;
}

static void parse_line(const struct remote *remote, char *text, struct node_line *line)
{
    for (size_t i = 0; i < NODE_FIELDS; i++) {
        line->fields[i] = strsep(&text, " ");
        if (line->fields[i] == NULL) {
            remote_fail(remote, "its reply to CLUSTER NODES is malformed");
        }
    }
    for (char *range; (range = strsep(&text, " ")) != NULL;) {
        char *end = NULL;
        unsigned long first = strtoul(range, &end, 10);
        unsigned long last = *end == '-' ? strtoul(end + 1, NULL, 10) : first;
        line->is_migrating |= *range == '[';
        for (size_t slot = first; end != range && slot <= last && slot < IMPORT_SLOTS; slot++) {
            line->slots[slot / 8] |= (uint8_t)(1U << slot % 8);
            line->has_slots = true;
        }
    }
}

/* The address is IP:PORT@BUS[,HOSTNAME[,...]]. False: the node has none. */
static bool set_address(struct endpoint *endpoint, const char *text)
{
    const char *port = memrchr(text, ':', strcspn(text, "@,"));
    if (port == NULL || port == text) {
        return false;
    }
    const char *name = strchr(text, ',');
    int size = name != NULL ? (int)strcspn(++name, ",") : 0;
    (void)snprintf(endpoint->host, sizeof(endpoint->host), "%.*s",
                   size > 0 ? size : (int)(port - text), size > 0 ? name : text);
    (void)snprintf(endpoint->address, sizeof(endpoint->address),
                   strchr(endpoint->host, ':') != NULL ? "[%.255s]:%u" : "%.255s:%u",
                   endpoint->host, (uint16_t)strtoul(port + 1, NULL, 10));
    return true;
}

static void add_node(struct import *import, const struct node_line *line)
{
    struct source source = {.endpoint = import->seed};
    if (strstr(line->fields[NODE_FLAGS], "myself") == NULL &&
        !set_address(&source.endpoint, line->fields[NODE_ADDRESS])) {
        if (line->has_slots) {
            remote_fail(import->seed_remote, "it knows no address for one of the primaries");
        }
        return;
    }
    ARRAY_PUSH(&import->seeds, source.endpoint);
    if (line->has_slots) {
        memcpy(source.slots, line->slots, sizeof(source.slots));
        ARRAY_PUSH(&import->sources, source);
    }
}

/* Returns a hash of the slots' owners, or UNSETTLED. Adds the nodes to `import` unless it is NULL. */
static uint64_t read_topology(struct remote *remote, struct import *import)
{
    remote_send(remote, "CLUSTER NODES");
    char *text = remote_read_as(remote, REDIS_REPLY_STRING)->str;
    uint64_t hash = 0;
    bool is_migrating = false;
    if (import != NULL) {
        import->seeds.count = 0;
    }
    for (char *row; (row = strsep(&text, "\n")) != NULL && *row != '\0';) {
        struct node_line line = {0};
        parse_line(remote, row, &line);
        is_migrating |= line.is_migrating;
        uint64_t id = XXH3_64bits(line.fields[NODE_ID], strlen(line.fields[NODE_ID]));
        hash += line.has_slots ? XXH3_64bits_withSeed(line.slots, sizeof(line.slots), id) : 0;
        if (import != NULL) {
            add_node(import, &line);
        }
    }
    return is_migrating ? UNSETTLED : hash;
}

void import__check_topology(const struct import *import, const struct source *source)
{
    if (import->is_cluster && read_topology(source->remote, NULL) != import->topology) {
        remote_fail(source->remote, "slots of the Redis Cluster are moving to another node");
    }
}

static void drop_sources(struct import *import)
{
    for (size_t i = 0; i < import->sources.count; i++) {
        remote_close(import->sources.items[i].remote);
    }
    ARRAY_DEINIT(&import->sources);
    import->source = NULL;
}

void import__close_sources(struct import *import)
{
    drop_sources(import);
    remote_close(import->seed_remote);
    import->seed_remote = NULL;
}

static uint64_t discover(struct import *import)
{
    drop_sources(import);
    uint64_t topology = read_topology(import->seed_remote, import);
    if (import->sources.count == 0) {
        remote_fail(import->seed_remote, "it is a node of a Redis Cluster that has no slots");
    }
    for (size_t i = 0; i < import->sources.count; i++) {
        struct source *source = &import->sources.items[i];
        source->remote = remote_open(&source->endpoint, "source", import->timeout_ms);
        topology = read_topology(source->remote, NULL) == topology ? topology : UNSETTLED;
    }
    return topology;
}

/* A resharding pauses between its slots, so a changed topology must last for a while. */
static void await_topology(struct import *import)
{
    for (uint64_t waited_ns = 0;; waited_ns += SETTLE_NS) {
        uint64_t previous = import->topology;
        import->topology = discover(import);
        if (import->topology != UNSETTLED && (previous == 0 || previous == import->topology)) {
            return;
        }
        if (waited_ns == 0) {
            printf("waiting for the slots of the Redis Cluster to stop moving\n");
        } else if (waited_ns >= (unsigned)import->timeout_ms * NS_PER_MS) {
            remote_fail(import->seed_remote,
                        "slots of the Redis Cluster are still migrating; finish the resharding, "
                        "or run 'redis-cli --cluster fix'");
        }
        thread_sleep_ns(SETTLE_NS);
    }
}

void import__open_sources(struct import *import)
{
    if (import->seed_remote == NULL) {
        if (import->seeds.count > 0) {
            import->seed = import->seeds.items[import->seed_turn++ % import->seeds.count];
        }
        import->seed_remote = remote_open(&import->seed, "source", import->timeout_ms);
    }
    if (import->is_cluster) {
        await_topology(import);
        remote_close(import->seed_remote);
    } else {
        ARRAY_PUSH(&import->sources,
                   (struct source){.endpoint = import->seed, .remote = import->seed_remote});
    }
    import->seed_remote = NULL;
    import->source = import->sources.items[0].remote;
}
