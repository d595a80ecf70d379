/* The sending side of a trunk, and its table of lanes. See trunk.h.
 *
 * Records collect in `pending`, which is bounded even if the peer never reads: messages go directly
 * once it is full, and a lane's markers and credit are merged until a bundle leaves. */
#include "base/rpc/bundle/trunk.h"

#include "base/codec.h"
#include "base/metrics.h"

METRIC(rpc_bundles_sent_count, COUNTER, "bundles sent, each as one gRPC message")
METRIC(rpc_bundled_messages_sent_count, COUNTER, "stream messages sent in bundles")

enum {
    BACKLOG_BYTES_MAX = 128 * 1024,
    /* Only a peer that keeps attaching streams without reading gets this far. */
    PENDING_BYTES_MAX = 384 * 1024,
    RECORD_HEAD_BYTES_MAX = 20,
    FIRST_CAPACITY_BYTES = 1000,
    CHARGE_STEP_BYTES = 8 * 1024,
};
static_assert(PENDING_BYTES_MAX + (2 * RPC__TRUNK_LANES_MAX * RECORD_HEAD_BYTES_MAX) <=
                  RPC__BUNDLE_BYTES_MAX,
              "a bundle also has a marker and credit for each lane");

/* --- life --- */

static void cancel_locked(struct rpc__trunk *trunk)
{
    trunk->is_broken = true;
    rpc_stream_cancel(trunk->stream);
}

void rpc__trunk_cancel(struct rpc__trunk *trunk)
{
    pthread_mutex_lock(&trunk->lock);
    cancel_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
}

static void cancel_if_idle(void *context)
{
    struct rpc__trunk *trunk = context;
    pthread_mutex_lock(&trunk->lock);
    if (hash_table_count(&trunk->entries) == 0) {
        cancel_locked(trunk);
    }
    pthread_mutex_unlock(&trunk->lock);
}

static void watch_idleness_locked(struct rpc__trunk *trunk)
{
    if (trunk->idle_timer != NULL && hash_table_count(&trunk->entries) == 0) {
        rpc_timer_set(trunk->idle_timer, clock_now_ns(clock_system()) + trunk->idle_ns);
    }
}

struct rpc__trunk *rpc__trunk_create(struct rpc *rpc, uint64_t idle_ns)
{
    ASSERT(scope_current() == NULL);
    struct rpc__trunk *trunk = mem_calloc(1, sizeof(*trunk));
    atomic_init(&trunk->refs, 1);
    pthread_mutex_init(&trunk->lock, NULL);
    rpc__list_init(&trunk->owing);
    trunk->idle_ns = idle_ns;
    trunk->idle_timer = rpc_timer_create(rpc, cancel_if_idle, trunk);
    return trunk;
}

void rpc__trunk_start(struct rpc__trunk *trunk)
{
    pthread_mutex_lock(&trunk->lock);
    watch_idleness_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
}

struct rpc__trunk *rpc__trunk_ref(struct rpc__trunk *trunk)
{
    atomic_fetch_add_explicit(&trunk->refs, 1, memory_order_relaxed);
    return trunk;
}

void rpc__trunk_unref(struct rpc__trunk *trunk)
{
    if (atomic_fetch_sub_explicit(&trunk->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    ASSERT_CMP(hash_table_count(&trunk->entries), ==, 0);
    hash_table_deinit(&trunk->entries);
    buf_deinit(&trunk->pending);
    charge_release(&trunk->memory);
    rpc_stream_unref(trunk->stream);
    pthread_mutex_destroy(&trunk->lock);
    free(trunk);
}

/* --- resting --- */

static void update_rest_locked(struct rpc__trunk *trunk)
{
    if (trunk->is_receiving) {
        return;
    }
    if (trunk->awake_count == 0 && hash_table_count(&trunk->entries) > 0) {
        trunk->may_be_resting = true;
        rpc_stream_rest(trunk->stream);
    } else if (trunk->may_be_resting) {
        trunk->may_be_resting = false;
        rpc_stream_resume(trunk->stream);
    }
}

static void count_awake_locked(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                               bool is_awake)
{
    trunk->awake_count += (uint32_t)is_awake - (uint32_t)entry->is_awake;
    entry->is_awake = is_awake;
}

void rpc__trunk_set_awake(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry, bool is_awake)
{
    pthread_mutex_lock(&trunk->lock);
    count_awake_locked(trunk, entry, is_awake);
    update_rest_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
}

void rpc__trunk_set_receiving(struct rpc__trunk *trunk, bool is_receiving)
{
    pthread_mutex_lock(&trunk->lock);
    trunk->is_receiving = is_receiving;
    update_rest_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
}

/* --- lanes --- */

static bool has_id(const void *entry, const void *id)
{
    return ((const struct rpc__trunk_entry *)entry)->id == *(const uint64_t *)id;
}

struct rpc__trunk_entry *rpc__trunk_find_locked(struct rpc__trunk *trunk, uint64_t id)
{
    return hash_table_find(&trunk->entries, id, has_id, &id);
}

bool rpc__trunk_add(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry)
{
    pthread_mutex_lock(&trunk->lock);
    bool fits = !trunk->is_broken && hash_table_count(&trunk->entries) < RPC__TRUNK_LANES_MAX;
    if (fits) {
        entry->id = entry->id != 0 ? entry->id : ++trunk->last_id;
        entry->send_credit = RPC__LANE_CREDIT_BYTES;
        entry->receive_credit = RPC__LANE_CREDIT_BYTES;
        hash_table_add(&trunk->entries, entry->id, entry);
        count_awake_locked(trunk, entry, true);
        if (entry->stream->server != NULL && trunk->memory.amount == 0) {
            trunk->memory = (struct charge){.budget = budget_client_memory(),
                                            .account = entry->stream->account};
        }
    }
    pthread_mutex_unlock(&trunk->lock);
    return fits;
}

void rpc__trunk_remove(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry)
{
    pthread_mutex_lock(&trunk->lock);
    hash_table_remove(&trunk->entries, entry->id, entry);
    if (entry->owing.next != NULL) {
        rpc__list_remove(&entry->owing);
    }
    count_awake_locked(trunk, entry, false);
    update_rest_locked(trunk);
    watch_idleness_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
}

/* --- writing records --- */

static void append(struct buf *bundle, const struct rpc__record *record)
{
    if (bundle->capacity == 0) {
        (void)buf_reserve(bundle, FIRST_CAPACITY_BYTES);
    }
    put_varint(bundle, (record->lane_id << RPC__RECORD_KIND_BITS) | record->kind);
    put_varint(bundle, record->value);
    buf_append_bytes(bundle, record->bytes);
}

/* Appends a record of `kind` if `*owed` is not 0, and clears that. */
static void settle_locked(struct rpc__trunk *trunk, const struct rpc__trunk_entry *entry,
                          enum rpc__record_kind kind, uint64_t *owed)
{
    if (*owed != 0) {
        append(&trunk->pending,
               &(struct rpc__record){.kind = kind, .lane_id = entry->id, .value = *owed});
        *owed = 0;
    }
}

static void owe_locked(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry)
{
    if (entry->owing.next == NULL) {
        rpc__list_add(&trunk->owing, &entry->owing);
    }
}

/* Flushes what is due, now or at the end of the section. */
static void unlock_and_send(struct rpc__trunk *trunk)
{
    bool must_flush = trunk->is_due && !rpc__section_add_locked(trunk);
    pthread_mutex_unlock(&trunk->lock);
    if (must_flush) {
        rpc__trunk_flush(trunk);
    }
}

void rpc__trunk_put(struct rpc__trunk *trunk, const struct rpc__record *record)
{
    pthread_mutex_lock(&trunk->lock);
    if (trunk->pending.size + RECORD_HEAD_BYTES_MAX + record->bytes.size > PENDING_BYTES_MAX) {
        cancel_locked(trunk);
    } else {
        append(&trunk->pending, record);
        trunk->is_due = true;
    }
    unlock_and_send(trunk);
}

void rpc__trunk_put_end(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                        uint64_t direct_count)
{
    pthread_mutex_lock(&trunk->lock);
    entry->owed_marker = 0;
    pthread_mutex_unlock(&trunk->lock);
    rpc__trunk_put(trunk, &(struct rpc__record){.kind = RPC__RECORD_END,
                                                .lane_id = entry->id,
                                                .value = direct_count});
}

static bool reserve_locked(struct rpc__trunk *trunk, size_t bytes)
{
    uint64_t total = trunk->pending.size + bytes;
    uint64_t charged = total - (total % CHARGE_STEP_BYTES);
    return total + rpc_stream_queued_bytes(trunk->stream) <= BACKLOG_BYTES_MAX &&
           (trunk->memory.budget == NULL || charged <= trunk->memory.amount ||
            charge_set(&trunk->memory, charged));
}

bool rpc__trunk_put_message(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                            const struct buf *message, uint64_t direct_number)
{
    pthread_mutex_lock(&trunk->lock);
    bool fits = message != NULL && message->size + RPC__LANE_OVERHEAD_BYTES <= entry->send_credit &&
                reserve_locked(trunk, message->size);
    if (fits) {
        entry->send_credit -= message->size + RPC__LANE_OVERHEAD_BYTES;
        settle_locked(trunk, entry, RPC__RECORD_DIRECT, &entry->owed_marker);
        append(&trunk->pending, &(struct rpc__record){.kind = RPC__RECORD_MESSAGE,
                                                      .lane_id = entry->id,
                                                      .value = message->size,
                                                      .bytes = buf_view(message)});
        trunk->pending_message_count++;
    } else {
        entry->owed_marker = direct_number;
        owe_locked(trunk, entry);
    }
    count_awake_locked(trunk, entry, true); /* the flush ends the trunk's rest */
    trunk->is_due = true;
    unlock_and_send(trunk);
    return fits;
}

void rpc__trunk_return_credit(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                              uint64_t bytes)
{
    pthread_mutex_lock(&trunk->lock);
    entry->owed_credit += bytes;
    owe_locked(trunk, entry);
    trunk->is_due = trunk->is_due || entry->owed_credit >= RPC__LANE_CREDIT_BYTES / 2;
    unlock_and_send(trunk);
}

/* --- sending --- */

void rpc__trunk_note_sent(struct rpc__trunk *trunk)
{
    pthread_mutex_lock(&trunk->lock);
    trunk->is_sending = false;
    unlock_and_send(trunk);
}

/* gives. It is empty if the lanes that were owed something have closed. */
static struct buf take_bundle_locked(struct rpc__trunk *trunk)
{
    while (trunk->owing.next != &trunk->owing) {
        struct rpc__trunk_entry *entry =
            RPC_CONTAINER_OF(trunk->owing.next, struct rpc__trunk_entry, owing);
        rpc__list_remove(&entry->owing);
        entry->receive_credit += entry->owed_credit;
        settle_locked(trunk, entry, RPC__RECORD_CREDIT, &entry->owed_credit);
        settle_locked(trunk, entry, RPC__RECORD_DIRECT, &entry->owed_marker);
    }
    struct buf bundle = trunk->pending;
    trunk->pending = (struct buf){};
    trunk->pending_message_count = 0;
    trunk->is_due = false;
    charge_release(&trunk->memory); /* the trunk's stream charges its queue */
    return bundle;
}

void rpc__trunk_flush(struct rpc__trunk *trunk)
{
    pthread_mutex_lock(&trunk->lock);
    trunk->section = NULL;
    uint32_t message_count = trunk->pending_message_count;
    struct buf bundle = {};
    if (trunk->is_due && !trunk->is_sending && !trunk->is_broken) {
        bundle = take_bundle_locked(trunk);
    }
    if (bundle.size == 0) {
        update_rest_locked(trunk); /* or two resting ends could block each other's sends */
        pthread_mutex_unlock(&trunk->lock);
        return;
    }
    trunk->is_sending = true;
    pthread_mutex_unlock(&trunk->lock);

    struct scope *outer = scope_enter(NULL);
    metric_add(&rpc_bundles_sent_count, 1);
    metric_add(&rpc_bundled_messages_sent_count, message_count);
    if (rpc_stream_send(trunk->stream, &bundle) != 0) {
        buf_deinit(&bundle);
        rpc__trunk_cancel(trunk);
    }
    (void)scope_enter(outer);
}
