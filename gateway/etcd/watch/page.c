/* A revision may have millions of changes, so a page is read in slices. Each slice copies records
 * from the index, loads their values and encodes them. */
#include "gateway/etcd/watch/page.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/index/key_changes.h"
#include "gateway/etcd/wire/codec.h"
#include "gateway/etcd/wire/key_value.h"

/* A weight counts bytes of events, and CHANGE_WEIGHT for each change and each match. A page
 * ends with the revision in which its first slice fills up. */
enum { SLICE_WEIGHT = 512 * 1024, CHANGE_WEIGHT = 128 };
/* Few pages exist at a time, so the budget can refuse only those of large revisions. */
enum { ASSURED_BYTES = 8 * 1024 * 1024 };

struct change {
    struct etcd_record record;
    struct etcd_record previous; /* zeroed if there is none */
    unsigned formats;
};

struct slice {
    struct event_page *page;
    struct etcd_keyspace *keyspace;
    const struct etcd_keys *wanted;
    event_select_fn select;
    void *context;
    uint64_t position; /* of the next change */
    int64_t revision;  /* of the last change */
    size_t weight;
    ARRAY(struct change) changes;
    ARRAY(struct etcd_value) values; /* of their puts and previous records, in this order */
    struct message_arena keys;
    bool is_last;
};

static void want_value(struct slice *slice, const struct etcd_record *record)
{
    slice->weight += record->key.size + record->value_size;
    if (record->kind == ETCD_RECORD_PUT) {
        ARRAY_PUSH(&slice->values, (struct etcd_value){record->position, record->value_size, NULL});
    }
}

static void add_change(struct slice *slice, const struct etcd_record *record, unsigned formats)
{
    struct change change = {.record = *record, .formats = formats & ~(1U << EVENT_UNENCODED)};
    if (change.formats != 0) {
        change.record.key = message_arena_copy(&slice->keys, record->key);
        want_value(slice, record);
    }
    bool is_creation =
        record->kind == ETCD_RECORD_PUT && record->create_revision == record->revision;
    struct etcd_record previous;
    if ((formats & 1U << EVENT_WITH_PREVIOUS) != 0 && !is_creation &&
        record->revision > etcd_keyspace_retained(slice->keyspace) &&
        etcd_index_get(etcd_keyspace_index(slice->keyspace), record->key, record->revision - 1,
                       &previous)) {
        change.previous = previous;
        change.previous.key = change.record.key;
        want_value(slice, &previous);
    }
    ARRAY_PUSH(&slice->changes, change);
}

static bool visit_change(void *context, const struct etcd_record *record)
{
    struct slice *slice = context;
    struct event_page *page = slice->page;
    if (slice->weight >= SLICE_WEIGHT) {
        page->last = slice->revision;
        slice->is_last = record->revision > page->last;
        return false;
    }
    if (record->revision > page->last) {
        return false;
    }
    struct event_demand demand =
        slice->select(slice->context, record, page->events.count + slice->changes.count);
    if (demand.formats != 0) {
        add_change(slice, record, demand.formats);
    }
    slice->weight += CHANGE_WEIGHT * (1 + demand.match_count);
    slice->position = record->position + 1;
    slice->revision = record->revision;
    return true;
}

static struct etcd_key_value key_value_of(const struct slice *slice,
                                          const struct etcd_record *record, size_t *value_index)
{
    if (record->kind != ETCD_RECORD_PUT) {
        return (struct etcd_key_value){.key = record->key, .mod_revision = record->revision};
    }
    return etcd_key_value_of(record, blob_view(slice->values.items[(*value_index)++].blob));
}

static void encode_change(struct slice *slice, const struct change *change, size_t *value_index)
{
    struct etcd_key_value current = key_value_of(slice, &change->record, value_index);
    struct etcd_key_value previous = key_value_of(slice, &change->previous, value_index);
    bool is_put = change->record.kind == ETCD_RECORD_PUT;
    struct etcd_event event = {.kv = &current,
                               .type = is_put ? ETCD_EVENT_TYPE_PUT : ETCD_EVENT_TYPE_DELETE};
    const struct etcd_watch_response response = {.events = &event, .events_count = 1};
    for (unsigned format = 0; format < EVENT_UNENCODED; format++) {
        if (format == EVENT_WITH_PREVIOUS && change->previous.kind == ETCD_RECORD_PUT) {
            event.prev_kv = &previous;
        }
        if ((change->formats & 1U << format) != 0) {
            message_encode(&etcd_watch_response_type, &response, &slice->page->encoded[format]);
        }
    }
}

static enum etcd_error encode_slice(struct slice *slice)
{
    struct event_page *page = slice->page;
    const struct buf *plain = &page->encoded[EVENT_PLAIN];
    const struct buf *full = &page->encoded[EVENT_WITH_PREVIOUS];
    size_t value_index = 0;
    for (size_t i = 0; i < slice->changes.count; i++) {
        const struct change *change = &slice->changes.items[i];
        if (change->formats != 0) {
            encode_change(slice, change, &value_index);
        }
        ARRAY_PUSH(&page->events,
                   (struct page_event){change->record.revision, {plain->size, full->size}});
    }
    size_t bytes = plain->size + full->size + page->events.count * sizeof(struct page_event);
    if (bytes <= ASSURED_BYTES) {
        charge_force(&page->charge, bytes);
        return ETCD_OK;
    }
    return charge_set(&page->charge, bytes) ? ETCD_OK : ETCD_NO_MEMORY;
}

static enum etcd_error read_slice(struct slice *slice)
{
    struct etcd_keyspace *keyspace = slice->keyspace;
    if (etcd_keyspace_head(keyspace)->epoch != slice->page->epoch ||
        slice->page->first < etcd_keyspace_retained(keyspace)) {
        return ETCD_COMPACTED;
    }
    slice->is_last = true;
    slice->weight = 0;
    const struct etcd_index *index = etcd_keyspace_index(keyspace);
    if (slice->wanted == NULL ||
        !etcd_index_key_changes(index, *slice->wanted, slice->position, visit_change, slice)) {
        etcd_index_changes(index, slice->position, visit_change, slice);
    }
    enum etcd_error error = etcd_values_load(keyspace, slice->values.items, slice->values.count);
    if (error == ETCD_OK) {
        bool is_same_epoch = etcd_keyspace_head(keyspace)->epoch == slice->page->epoch;
        error = is_same_epoch ? encode_slice(slice) : ETCD_COMPACTED;
    }
    for (size_t i = 0; i < slice->values.count; i++) {
        blob_unref(slice->values.items[i].blob);
    }
    ARRAY_DEINIT(&slice->values);
    ARRAY_DEINIT(&slice->changes);
    message_arena_deinit(&slice->keys);
    return error;
}

enum etcd_error event_page_read(struct event_page *page, struct etcd_keyspace *keyspace,
                                const struct etcd_keys *keys, event_select_fn select, void *context)
{
    struct slice slice = {
        .page = page,
        .keyspace = keyspace,
        .wanted = keys,
        .select = select,
        .context = context,
        .position = etcd_index_position_of(etcd_keyspace_index(keyspace), page->first),
    };
    enum etcd_error error = read_slice(&slice);
    while (error == ETCD_OK && !slice.is_last) {
        fiber_yield_if_due();
        error = read_slice(&slice);
    }
    return error;
}

void event_page_deinit(struct event_page *page)
{
    ARRAY_DEINIT(&page->events);
    buf_deinit(&page->encoded[EVENT_PLAIN]);
    buf_deinit(&page->encoded[EVENT_WITH_PREVIOUS]);
    charge_release(&page->charge);
}

size_t event_page_find(const struct event_page *page, int64_t revision)
{
    size_t low = 0;
    size_t high = revision <= page->first ? 0 : page->events.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (page->events.items[middle].revision < revision) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct bytes event_page_bytes(const struct event_page *page, enum event_format format,
                              struct event_run run)
{
    size_t start = run.first == 0 ? 0 : page->events.items[run.first - 1].ends[format];
    return bytes_of(page->encoded[format].data + start,
                    page->events.items[run.end - 1].ends[format] - start);
}
