/* Collects a run's keyspace events, and turns them into steps of its commit (event_row.h).
 *
 * A head is removed once, and that removal reports `expired`. If the row expires, the watch
 * reports it, even if a write meets the row first. If a gateway deletes an overdue head, it adds
 * a record. A plain SET would bypass that, so it reads its key while x is enabled. Its commit
 * does not depend on that read. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/event_row.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/tx_events.h"

enum {
    /* How long a commit waits for the setting before it writes the events of all classes. */
    PATIENCE_MS = 200,
    PATIENCE_MS_MAX = 2000, /* one more for each event */
    RECORD_EVENTS_MAX = 256,
};

METRIC(redis_event_record_count, COUNTER, "records of keyspace events that were added to commits")

struct tx_event {
    struct tx_entry *entry;
    const char *name;
    int class;
    bool exists; /* the key, after the event */
};

/* What a commit knows about a database's setting. */
struct selection {
    uint32_t flags;
    bool is_valid;
};

static bool selects(struct selection selection, int class)
{
    /* `new` needs a read and `keymiss` a write, which a mere doubt does not justify. */
    bool is_cheap = class != 0 && class != 'n' && class != 'm';
    return event_flags_enable(selection.flags, class) || (is_cheap && !selection.is_valid);
}

static uint8_t channels_of(struct selection selection)
{
    return selection.is_valid ? selection.flags & EVENT_CHANNELS : 0;
}

static struct selection selection_of(const struct tx *tx, uint32_t db)
{
    if (db >= LAYOUT_DATABASES) {
        return (struct selection){.is_valid = true};
    }
    return (struct selection){event_setting_of(db)->flags,
                              event_setting_is_valid(tx->store, db, tx->started_ms)};
}

/* ---- during the run ---- */

static void push_event(struct tx *tx, struct tx_list *list, struct tx_event event)
{
    struct tx_event *copy = tx_alloc(tx, sizeof(*copy));
    *copy = event;
    tx__push(tx, list, copy);
}

void object_add_event(struct object *object, int class, const char *name)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    struct tx *tx = entry->tx;
    struct selection selection = selection_of(tx, object->db);
    if (selection.is_valid && channels_of(selection) == 0) {
        return;
    }
    bool is_enabled = event_flags_enable(selection.flags, class);
    tx->events.databases |= 1U << object->db;
    tx->events.expected_steps += is_enabled ? 2 : 0;
    if (is_enabled || !selection.is_valid || selects(selection, 'n')) {
        push_event(tx, &tx->events.reported,
                   (struct tx_event){entry, name, class, object->type != OBJECT_NONE});
    }
}

bool tx_may_lack_keys(const struct tx *tx)
{
    return tx->events.has_absent_key || tx->changes.count > 0;
}

/* ---- keys that were replaced without a read ---- */

static void load_entries(struct tx *tx, void *entries)
{
    tx__load(tx, *(struct tx_list *)entries);
}

/* The read deletes an overdue key, which reports its expiry. For `new`, the commit depends on its
 * version: a row that is still present may have become a placeholder or an overdue head. */
static void read_replaced(struct tx *tx, const struct selection *selections)
{
    struct tx_list entries = {0};
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct tx_entry *entry = tx->changes.items[i];
        uint32_t flags =
            entry->object.db < LAYOUT_DATABASES ? selections[entry->object.db].flags : 0;
        fiber_work(FIBER_ITEM_WORK);
        if (!entry->read && (event_flags_enable(flags, 'x') || event_flags_enable(flags, 'n'))) {
            tx__push(tx, &entries, entry);
        }
    }
    if (entries.count > 0 && !tx_try(tx, load_entries, &entries)) {
        if (tx->retry || tx->result->code != SKV_DENIED) {
            tx_rethrow(tx);
        }
        return; /* the user may only write */
    }
    for (size_t i = 0; i < entries.count; i++) {
        struct tx_entry *entry = entries.items[i];
        fiber_work(FIBER_ITEM_WORK);
        struct head head;
        entry->claims = head_decode(entry->stored, &head) ? head.claims : BYTES_EMPTY;
        entry->was_absent = entry->stored.size == 0;
        if (selects(selections[entry->object.db], 'n')) {
            tx__push(tx, &tx->reads, entry);
        }
    }
}

/* ---- records ---- */

static struct tx_list select_events(struct tx *tx, const struct selection *selections)
{
    struct tx_list selected = {0};
    for (size_t i = 0; i < tx->events.reported.count; i++) {
        struct tx_event *event = tx->events.reported.items[i];
        struct tx_entry *entry = event->entry;
        struct selection selection = selections[entry->object.db];
        fiber_work(FIBER_ITEM_WORK);
        if (entry->was_absent && event->exists && event->class != 0 && event->class != 'n' &&
            selects(selection, 'n')) {
            push_event(tx, &selected, (struct tx_event){entry, "new", 'n', true});
        }
        entry->was_absent = !event->exists;
        if (selects(selection, event->class) && (entry->changed || !tx->retries->skips_optional)) {
            tx->events.has_optional |= !entry->changed;
            tx__push(tx, &selected, event);
        }
    }
    return selected;
}

/* Takes the record from tx__buffer, and sets two steps. */
static void make_steps(struct tx_entry *entry, const struct buf *record, struct txn_step *steps)
{
    struct tx *tx = entry->tx;
    struct bytes value = tx_copy(tx, buf_view(record));
    struct buf *buffer = tx__buffer();
    size_t work = event_row_key(buffer, tx->store, entry->row_key);
    struct bytes key = tx_copy(tx, buf_view(buffer));
    steps[0] = (struct txn_step){.kind = TXN_PUT, .key = key, .value = value};
    steps[1] = (struct txn_step){.kind = TXN_DELETE, .key = key};
    metric_add(&redis_event_record_count, 1);
    fiber_work(FIBER_ITEM_WORK + work + value.size);
}

static struct tx_event *event_at(const struct tx_list *events, size_t index)
{
    return events->items[index];
}

static size_t record_end(const struct tx_list *events, size_t first)
{
    size_t end = first + 1;
    while (end < events->count && end - first < RECORD_EVENTS_MAX &&
           event_at(events, end)->entry == event_at(events, first)->entry) {
        end++;
    }
    return end;
}

static void add_records(struct tx *tx, const struct tx_list *events,
                        const struct selection *selections)
{
    struct event_record record = {0};
    for (size_t at = 0; at < events->count; at = record_end(events, at)) {
        record.count++;
    }
    for (size_t at = 0; at < events->count; record.index++) {
        struct tx_entry *entry = event_at(events, at)->entry;
        struct txn_step *steps = tx_alloc(tx, 2 * sizeof(*steps));
        struct buf *value = tx__buffer();
        record.channels = channels_of(selections[entry->object.db]);
        event_record_encode(value, &record);
        for (size_t end = record_end(events, at); at < end; at++) {
            event_encode(value, event_at(events, at)->class, event_at(events, at)->name);
        }
        make_steps(entry, value, steps);
        tx__push(tx, &tx->events.steps, &steps[0]);
        tx__push(tx, &tx->events.steps, &steps[1]);
    }
}

void tx__prepare_events(struct tx *tx)
{
    if (tx->events.databases == 0) {
        return;
    }
    struct selection selections[LAYOUT_DATABASES] = {0};
    uint32_t patience_ms =
        (uint32_t)min_of(PATIENCE_MS + tx->events.reported.count, PATIENCE_MS_MAX);
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        if ((tx->events.databases & 1U << db) != 0) {
            (void)event_setting_await(tx->store, db, tx->started_ms, patience_ms);
            selections[db] = selection_of(tx, db);
        }
    }
    read_replaced(tx, selections);
    struct tx_list events = select_events(tx, selections);
    add_records(tx, &events, selections);
}

void tx__publish_misses(struct tx *tx)
{
    size_t count = tx->events.steps.count;
    if (count == 0 || count > SKV_TXN_STEPS_MAX) {
        return;
    }
    struct txn_step *steps = tx_alloc(tx, count * sizeof(*steps));
    for (size_t i = 0; i < count; i++) {
        steps[i] = *(struct txn_step *)tx->events.steps.items[i];
    }
    struct skv_command command = tx__pack(tx, steps, count);
    struct skv_result result;
    command.timeout_ms = TX_REPAIR_TIMEOUT_MS;
    tx_charge(tx, 2 * command.value_size);
    (void)store_run(tx->store, &command, 1, &result);
}

size_t tx__expiry_steps(struct tx_entry *entry, struct txn_step steps[2])
{
    struct selection selection = selection_of(entry->tx, entry->object.db);
    if (selection.is_valid && channels_of(selection) == 0) {
        return 0;
    }
    struct buf *value = tx__buffer();
    event_record_encode(value, &(struct event_record){.count = 1});
    event_encode_expiry(value, entry->stored);
    make_steps(entry, value, steps);
    return 2;
}
