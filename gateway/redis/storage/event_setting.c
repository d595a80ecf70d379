/* See event_setting.h. Users share the values but not the reads, which can be denied or throttled.
 *
 * Every user with a permission in the database may read the setting. Gateways poll it, because a
 * watch would keep the change log running in clusters that use no notifications.
 *
 * A small commit waits at most 200 ms for the setting. It then writes the events of all classes,
 * and the subscribers' gateways apply the setting when they can read it. An outage of the
 * setting's shard thus delays events, but not writes. new, keymiss and the read before SET
 * follow the last known setting meanwhile. */
#include "gateway/redis/storage/event_setting.h"

#include "base/containers/hash_table.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/layout.h"
#include "proto/redis/row_keys.h"

enum {
    RENEWAL_MS = 200, /* before the lease expires */
    READ_TIMEOUT_MS = 60 * 1000,
    FAILURE_PAUSE_MS = 500,
    CLASSES_OF_A = 0x3ff << 2,
};

static const char letters[] = "KEg$lshzxetdnm"; /* by bit */

struct setting_read {
    struct store *store;
    uint32_t db;
    uint64_t started_ms;
    int code;       /* SKV_OK until it fails */
    bool is_wanted; /* by a caller since its latest attempt began */
};

static struct event_setting settings[LAYOUT_DATABASES];
static struct wait_queue waiters[LAYOUT_DATABASES];
static struct hash_table reads;

/* ---- letters ---- */

uint32_t event_flag(int letter)
{
    const char *found = memchr(letters, letter, sizeof(letters) - 1);
    return found != NULL ? 1U << (found - letters) : 0;
}

bool event_flags_enable(uint32_t flags, int letter)
{
    return (flags & EVENT_CHANNELS) != 0 && (flags & event_flag(letter)) != 0;
}

bool event_flags_parse(struct bytes text, uint32_t *flags)
{
    bool is_valid = true;
    *flags = 0;
    for (size_t i = 0; i < text.size; i++) {
        uint32_t flag = text.data[i] == 'A' ? CLASSES_OF_A : event_flag(text.data[i]);
        fiber_work(sizeof(letters));
        is_valid &= flag != 0;
        *flags |= flag;
    }
    return is_valid;
}

struct bytes event_flags_format(uint32_t flags, char text[EVENT_LETTERS_MAX])
{
    size_t size = 0;
    const char *order = (flags & CLASSES_OF_A) == CLASSES_OF_A ? "AnKEm" : "g$lshzxetdnKEm";
    for (; *order != '\0'; order++) {
        if (*order == 'A' || (flags & event_flag(*order)) != 0) {
            text[size++] = *order;
        }
    }
    return bytes_of(text, size);
}

/* ---- leases ---- */

void event_setting_key(struct buf *out, uint32_t db)
{
    layout_head(out, db, BYTES_EMPTY);
    buf_append(out, REDIS_SETTING_SUFFIX, sizeof(REDIS_SETTING_SUFFIX) - 1);
}

const struct event_setting *event_setting_of(uint32_t db)
{
    return &settings[db];
}

void event_setting_learn(uint32_t db, struct bytes text, uint64_t version, uint64_t started_ms)
{
    struct event_setting *setting = &settings[db];
    uint32_t flags = 0;
    (void)event_flags_parse(text, &flags);
    if (version != setting->version) {
        setting->seen_ms = loop_monotonic_ms();
    }
    if (started_ms + EVENT_LEASE_MS >= setting->expires_ms) {
        setting->flags = flags;
        setting->is_read_only = import_mark_of(text) == IMPORT_MARK_READ_ONLY;
        setting->version = version;
        setting->expires_ms = started_ms + EVENT_LEASE_MS;
    }
}

static void run_read(void *context)
{
    struct setting_read *read = context;
    struct buf key = {0};
    event_setting_key(&key, read->db);
    const struct skv_command get = {
        .op = SKV_GET, .key = key.data, .key_size = key.size, .timeout_ms = READ_TIMEOUT_MS};
    struct skv_result result = {0};
    uint64_t sent_ms = 0;
    int code = SKV_OK;
    do { /* one read spans an outage, because writers wait briefly for each new one */
        skv_result_free(&result);
        read->is_wanted = false;
        sent_ms = loop_monotonic_ms();
        code = store_run(read->store, &get, 1, &result);
    } while (store_is_outage(code) && read->is_wanted &&
             loop_monotonic_ms() > sent_ms + FAILURE_PAUSE_MS);
    read->code = code;
    if (read->code == SKV_OK) {
        event_setting_learn(read->db, bytes_of(result.value, result.value_size), result.version,
                            sent_ms);
    }
    skv_result_free(&result);
    buf_deinit(&key);
    wait_queue_wake_all(&waiters[read->db]);
    if (read->code != SKV_OK) {
        fiber_sleep_ms(FAILURE_PAUSE_MS);
    }
    hash_table_remove(&reads, (uintptr_t)read->store, read);
    store_unref(read->store);
    free(read);
}

static bool is_same_read(const void *item, const void *key)
{
    const struct setting_read *a = item;
    const struct setting_read *b = key;
    return a->store == b->store && a->db == b->db;
}

/* The result is valid until the caller suspends. */
static const struct setting_read *find_or_start_read(struct store *store, uint32_t db)
{
    const struct setting_read wanted = {.store = store, .db = db};
    struct setting_read *read = hash_table_find(&reads, (uintptr_t)store, is_same_read, &wanted);
    if (read == NULL) {
        read = mem_alloc(sizeof(*read));
        *read = (struct setting_read){store_ref(store), db, loop_monotonic_ms(), SKV_OK, false};
        hash_table_add(&reads, (uintptr_t)store, read);
        fiber_start(run_read, read);
    }
    read->is_wanted = true;
    return read;
}

bool event_setting_is_valid(struct store *store, uint32_t db, uint64_t since_ms)
{
    if (since_ms + RENEWAL_MS < settings[db].expires_ms) {
        return true;
    }
    (void)find_or_start_read(store, db);
    return since_ms < settings[db].expires_ms;
}

int event_setting_await(struct store *store, uint32_t db, uint64_t since_ms, uint32_t patience_ms)
{
    while (!event_setting_is_valid(store, db, since_ms)) {
        const struct setting_read *read = find_or_start_read(store, db);
        if (read->code != SKV_OK) {
            return read->code;
        }
        if (!wait_queue_wait(&waiters[db], read->started_ms + patience_ms)) {
            return SKV_TIMEOUT;
        }
    }
    return SKV_OK;
}
