/* A feed delivers a keyspace's changes to its subscribers, in order and in whole revisions.
 *
 *            subscriber_catch_up reaches the head
 *   behind  -------------------------------------->  live
 *           <--------------------------------------
 *            `deliver` refuses, or the feed fails
 *
 * The feed reads each new change once for all *live* subscribers. A subscriber that is *behind*
 * holds only a revision, and its owner decides when it reads on. No callback may suspend or remove
 * a subscriber. */
#ifndef GATEWAY_ETCD_WATCH_FEED_H
#define GATEWAY_ETCD_WATCH_FEED_H

#include "gateway/etcd/watch/page.h"

/* The feed lives until the exit. */
struct feed *feed_of(struct etcd_keyspace *keyspace);
/* Live subscribers have had all changes up to this revision. 0: the epoch is changing. */
int64_t feed_revision(const struct feed *feed);
/* Sets the one function that runs after the feed's revision has changed. */
void feed_listen(struct feed *feed, void (*advanced)(void *context), void *context);

struct subscription {
    struct etcd_keys keys;
    enum event_format format;
    bool omits_puts, omits_deletes;
};

/* As an exception, `deliver` may suspend for more bytes than this if the subscriber is behind. */
enum { LARGE_DELIVERY_BYTES = 4 * 1024 * 1024 };

/* One or more events. */
struct delivery {
    const struct event_page *page;
    const struct event_run *runs;
    size_t run_count;
    enum event_format format;
};

/* Set the fields up to `account`, and zero the rest. */
struct subscriber {
    /* False refuses the events, and leaves `next` at the revision of the first one. */
    bool (*deliver)(struct subscriber *subscriber, const struct delivery *delivery);
    void (*fell_behind)(struct subscriber *subscriber);
    uint64_t epoch;
    int64_t next; /* it needs no earlier revision */
    uint64_t account;
    struct topic *topic;
    size_t live_index;
    bool is_live;
};

/* It starts behind. Copies the subscription. */
void subscriber_add(struct subscriber *subscriber, struct feed *feed,
                    const struct subscription *subscription);
/* Does nothing if it is not added. */
void subscriber_remove(struct subscriber *subscriber);
/* It has had all changes up to this revision, and no later one. 0: it is not added, starts in the
 * future, or its epoch has ended. */
int64_t subscriber_revision(const struct subscriber *subscriber);
/* Makes a subscriber live if it has missed nothing. */
bool subscriber_join(struct subscriber *subscriber);
/* Suspends. Delivers at most one page to a subscriber that is behind, and then tries to join.
 * After an error it cannot continue. An outage is not an error. */
enum etcd_error subscriber_catch_up(struct subscriber *subscriber);

/* Whether a call that has no deadline should try again after RETRY_DELAY_MS. */
bool etcd_error_is_transient(enum etcd_error error);
enum { RETRY_DELAY_MS = 100 };

#endif
