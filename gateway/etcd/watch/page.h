/* A page holds the encoded events of consecutive, whole revisions. Its watchers share it. */
#ifndef GATEWAY_ETCD_WATCH_PAGE_H
#define GATEWAY_ETCD_WATCH_PAGE_H

#include "base/limits/budget.h"
#include "gateway/etcd/log/keyspace.h"

enum event_format {
    EVENT_PLAIN,
    EVENT_WITH_PREVIOUS,
    EVENT_UNENCODED, /* only its revision is needed */
};

struct page_event {
    int64_t revision;
    size_t ends[EVENT_UNENCODED]; /* offsets in `encoded` */
};

struct event_page {
    uint64_t epoch;
    int64_t first, last; /* revisions, both included */
    struct charge charge;
    ARRAY(struct page_event) events;
    struct buf encoded[EVENT_UNENCODED];
};

/* The events of a page from `first` up to but not including `end`. */
struct event_run {
    size_t first, end;
};

struct event_demand {
    unsigned formats; /* a bit for each event_format; 0 leaves the change out */
    size_t match_count;
};
/* If the change is selected, it becomes the event `index` of the page. */
typedef struct event_demand (*event_select_fn)(void *context, const struct etcd_record *change,
                                               size_t index);

/* Suspends. Set the fields up to `charge`, and zero the rest. Lowers `last` if the page fills up.
 * Unless `keys` is NULL, `select` may not be called for other keys.
 * ETCD_COMPACTED: the history is gone, or the epoch has changed. */
enum etcd_error event_page_read(struct event_page *page, struct etcd_keyspace *keyspace,
                                const struct etcd_keys *keys, event_select_fn select,
                                void *context);
void event_page_deinit(struct event_page *page);
/* The index of the first event with at least this revision. */
size_t event_page_find(const struct event_page *page, int64_t revision);
/* The field `events` of a WatchResponse. */
struct bytes event_page_bytes(const struct event_page *page, enum event_format format,
                              struct event_run run);

#endif
