/* Subscribers with equal subscriptions share a *topic*, so a change is matched once for all of them.
 * A *pass* reads one page, notes in each topic which events it matches, and delivers those. */
#include "gateway/etcd/watch/feed.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/watch/intervals.h"

#include <event2/event.h>
#include <xxhash.h>

enum { REPLAYS_MAX = 16, REPLAY_KEEP_MS = 1000 };
enum { DELIVERY_WORK = 2000 };

struct topic {
    struct interval interval; /* its priority is the topic's hash */
    struct feed *feed;
    struct subscription subscription;
    size_t reference_count;
    ARRAY(struct subscriber *) live;
    ARRAY(struct event_run) runs; /* in the current pass */
    uint8_t keys[];
};

struct feed {
    struct etcd_keyspace *keyspace;
    uint64_t seed;
    uint64_t epoch;
    int64_t revision;
    int64_t pass_last; /* a subscriber that joins now gets only later revisions */
    uint64_t account;  /* of the newest subscriber; it pays for the pass */
    struct hash_table topics;
    struct interval *intervals;
    ARRAY(struct topic *) matched; /* in the current pass; holds references */
    void (*advanced)(void *context);
    void *context;
    bool is_running;
};

/* The watchers of a full stream fall behind together, and then need the same pages. */
struct replay {
    struct topic *topic; /* NULL: unused */
    struct event_page page;
};

static struct hash_table feeds;
static struct replay replays[REPLAYS_MAX];
static size_t replay_count;
static struct event *replay_timer;

bool etcd_error_is_transient(enum etcd_error error)
{
    return error == ETCD_NO_LEADER || error == ETCD_TIMEOUT || error == ETCD_TOO_MANY_REQUESTS ||
           error == ETCD_RESTORING;
}

/* ---- topics ---- */

static uint64_t options_of(const struct subscription *subscription)
{
    return (uint64_t)subscription->format << 2 | (subscription->omits_puts ? 2U : 0U) |
           (subscription->omits_deletes ? 1U : 0U);
}

static bool has_subscription(const void *item, const void *key)
{
    const struct subscription *a = &((const struct topic *)item)->subscription;
    const struct subscription *b = key;
    return options_of(a) == options_of(b) && bytes_equal(a->keys.key, b->keys.key) &&
           bytes_equal(a->keys.end, b->keys.end);
}

static struct topic *topic_create(struct feed *feed, const struct subscription *subscription,
                                  uint64_t hash)
{
    struct bytes key = subscription->keys.key;
    struct bytes end = subscription->keys.end;
    struct topic *topic = mem_calloc(1, sizeof(*topic) + key.size + end.size + 1);
    topic->feed = feed;
    topic->subscription = *subscription;
    topic->subscription.keys.key.data = memcpy(topic->keys, key.data, key.size);
    topic->interval = (struct interval){.start = topic->subscription.keys.key, .priority = hash};
    if (end.size == 0) {
        topic->interval.end = bytes_of(topic->keys, key.size + 1);
    } else {
        topic->subscription.keys.end.data = memcpy(topic->keys + key.size, end.data, end.size);
        if (end.size > 1 || end.data[0] != 0) {
            topic->interval.end = topic->subscription.keys.end;
        }
    }
    hash_table_add(&feed->topics, hash, topic);
    feed->intervals = intervals_add(feed->intervals, &topic->interval);
    return topic;
}

static void topic_unref(struct topic *topic)
{
    if (--topic->reference_count == 0) {
        struct feed *feed = topic->feed;
        feed->intervals = intervals_remove(feed->intervals, &topic->interval);
        hash_table_remove(&feed->topics, topic->interval.priority, topic);
        ARRAY_DEINIT(&topic->live);
        free(topic);
    }
}

static bool topic_omits(const struct topic *topic, const struct etcd_record *change)
{
    return change->kind == ETCD_RECORD_PUT ? topic->subscription.omits_puts
                                           : topic->subscription.omits_deletes;
}

/* ---- subscribers ---- */

void subscriber_add(struct subscriber *subscriber, struct feed *feed,
                    const struct subscription *subscription)
{
    struct etcd_keys keys = subscription->keys;
    ASSERT(keys.key.size > 0);
    uint64_t hash = feed->seed + options_of(subscription);
    hash = XXH3_64bits_withSeed(keys.key.data, keys.key.size, hash);
    hash = XXH3_64bits_withSeed(keys.end.data, keys.end.size, hash);
    struct topic *topic = hash_table_find(&feed->topics, hash, has_subscription, subscription);
    subscriber->topic = topic != NULL ? topic : topic_create(feed, subscription, hash);
    subscriber->topic->reference_count++;
    feed->account = subscriber->account;
}

int64_t subscriber_revision(const struct subscriber *subscriber)
{
    if (subscriber->topic == NULL) {
        return 0;
    }
    const struct feed *feed = subscriber->topic->feed;
    const struct etcd_head *head = etcd_keyspace_head(feed->keyspace);
    int64_t revision = subscriber->next - 1;
    if (subscriber->epoch != head->epoch || revision > head->revision) {
        return 0;
    }
    return subscriber->is_live && feed->revision > revision ? feed->revision : revision;
}

bool subscriber_join(struct subscriber *subscriber)
{
    struct topic *topic = subscriber->topic;
    const struct feed *feed = topic->feed;
    ASSERT(!subscriber->is_live);
    if (subscriber->epoch == feed->epoch && feed_revision(feed) != 0 &&
        subscriber->next > feed->pass_last) {
        subscriber->is_live = true;
        subscriber->live_index = topic->live.count;
        ARRAY_PUSH(&topic->live, subscriber);
    }
    return subscriber->is_live;
}

static void leave(struct subscriber *subscriber)
{
    struct topic *topic = subscriber->topic;
    struct subscriber *last = topic->live.items[--topic->live.count];
    last->live_index = subscriber->live_index;
    topic->live.items[last->live_index] = last;
    subscriber->is_live = false;
}

void subscriber_remove(struct subscriber *subscriber)
{
    if (subscriber->topic == NULL) {
        return;
    }
    if (subscriber->is_live) {
        leave(subscriber);
    }
    topic_unref(subscriber->topic);
    subscriber->topic = NULL;
}

/* Delivers those of the events that the subscriber still needs. False: it refused them. */
static bool offer(struct subscriber *subscriber, const struct event_page *page,
                  struct event_run *runs, size_t run_count)
{
    if (subscriber->next > page->last) {
        return true;
    }
    size_t first = event_page_find(page, subscriber->next);
    for (; run_count > 0 && runs->end <= first; run_count--) {
        runs++;
    }
    bool is_accepted = true;
    if (run_count > 0) {
        const struct event_run shared = *runs;
        runs->first = max_of(runs->first, first);
        subscriber->next = page->events.items[runs->first].revision;
        is_accepted = subscriber->deliver(
            subscriber,
            &(struct delivery){page, runs, run_count, subscriber->topic->subscription.format});
        *runs = shared;
    }
    if (is_accepted) {
        subscriber->next = page->last + 1;
    }
    return is_accepted;
}

/* ---- replay ---- */

static void replay_clear(struct replay *replay)
{
    if (replay->topic != NULL) {
        event_page_deinit(&replay->page);
        topic_unref(replay->topic);
        replay->topic = NULL;
    }
}

static void on_replay_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    (void)context;
    for (size_t i = 0; i < REPLAYS_MAX; i++) {
        replay_clear(&replays[i]);
    }
}

/* Takes the page. */
static void replay_keep(struct topic *topic, const struct event_page *page)
{
    struct replay *replay = &replays[replay_count++ % REPLAYS_MAX];
    topic->reference_count++;
    replay_clear(replay);
    *replay = (struct replay){topic, *page};
    if (replay_timer == NULL) {
        replay_timer = evtimer_new(loop_base(), on_replay_timer, NULL);
    }
    const struct timeval delay = loop_timeval(REPLAY_KEEP_MS);
    evtimer_add(replay_timer, &delay);
}

static const struct event_page *replay_find(const struct subscriber *subscriber)
{
    for (size_t i = 0; i < REPLAYS_MAX; i++) {
        const struct event_page *page = &replays[i].page;
        if (replays[i].topic == subscriber->topic && page->epoch == subscriber->epoch &&
            page->first <= subscriber->next && subscriber->next <= page->last) {
            return page;
        }
    }
    return NULL;
}

static struct event_demand select_for_topic(void *context, const struct etcd_record *change,
                                            size_t index)
{
    (void)index;
    const struct topic *topic = context;
    bool matches = !topic_omits(topic, change) && interval_contains(&topic->interval, change->key);
    return (struct event_demand){.formats = matches ? 1U << topic->subscription.format : 0};
}

static enum etcd_error replay_page(struct subscriber *subscriber, int64_t last, bool *is_accepted)
{
    struct topic *topic = subscriber->topic;
    struct event_page fresh = {.epoch = subscriber->epoch,
                               .first = subscriber->next,
                               .last = last,
                               .charge = {budget_client_memory(), subscriber->account, 0}};
    const struct event_page *page = replay_find(subscriber);
    enum etcd_error error = ETCD_OK;
    if (page == NULL) {
        page = &fresh;
        error = event_page_read(&fresh, topic->feed->keyspace, &topic->subscription.keys,
                                select_for_topic, topic);
    }
    if (error == ETCD_OK) {
        *is_accepted = offer(subscriber, page, &(struct event_run){0, page->events.count}, 1);
    }
    if (error == ETCD_OK && page == &fresh && topic->reference_count > 1 &&
        fresh.charge.amount <= LARGE_DELIVERY_BYTES) {
        replay_keep(topic, &fresh);
    } else {
        event_page_deinit(&fresh);
    }
    return error;
}

enum etcd_error subscriber_catch_up(struct subscriber *subscriber)
{
    const struct etcd_head head = *etcd_keyspace_head(subscriber->topic->feed->keyspace);
    if (head.epoch != subscriber->epoch) {
        return ETCD_COMPACTED;
    }
    if (subscriber_join(subscriber)) {
        return ETCD_OK;
    }
    enum etcd_error error = ETCD_OK;
    bool is_accepted = true;
    if (subscriber->next > head.revision) {
        fiber_sleep_ms(1); /* the feed is still in the previous epoch */
    } else {
        error = replay_page(subscriber, head.revision, &is_accepted);
    }
    if (etcd_error_is_transient(error)) {
        fiber_sleep_ms(RETRY_DELAY_MS);
        return ETCD_OK;
    }
    if (error == ETCD_OK && is_accepted) {
        subscriber_join(subscriber);
    }
    return error;
}

/* ---- passes ---- */

struct match {
    const struct etcd_record *change;
    size_t index;
    struct event_demand demand;
};

static void match_topic(void *context, struct interval *interval)
{
    struct match *match = context;
    struct topic *topic = (struct topic *)interval;
    match->demand.match_count++;
    if (topic->live.count == 0 || topic_omits(topic, match->change)) {
        return;
    }
    match->demand.formats |= 1U << topic->subscription.format;
    if (topic->runs.count == 0) {
        topic->reference_count++;
        ARRAY_PUSH(&topic->feed->matched, topic);
    } else if (topic->runs.items[topic->runs.count - 1].end == match->index) {
        topic->runs.items[topic->runs.count - 1].end++;
        return;
    }
    ARRAY_PUSH(&topic->runs, (struct event_run){match->index, match->index + 1});
}

static struct event_demand select_for_live(void *context, const struct etcd_record *change,
                                           size_t index)
{
    const struct feed *feed = context;
    struct match match = {.change = change, .index = index};
    intervals_find(feed->intervals, change->key, match_topic, &match);
    return match.demand;
}

/* Suspends. Without a page, all subscribers fall behind. A removal moves the last subscriber, so the
 * backward loop misses none. One that it visits twice needs nothing more from the page. */
static void serve_topic(struct topic *topic, const struct event_page *page)
{
    for (size_t i = topic->live.count; i > 0; i = min_of(i - 1, topic->live.count)) {
        struct subscriber *subscriber = topic->live.items[i - 1];
        if (subscriber->next <= topic->feed->revision) {
            subscriber->next = topic->feed->revision + 1;
        }
        if (page == NULL || !offer(subscriber, page, topic->runs.items, topic->runs.count)) {
            leave(subscriber);
            subscriber->fell_behind(subscriber);
        }
        fiber_work(DELIVERY_WORK + (page == NULL ? 0 : page->charge.amount));
    }
}

static enum etcd_error run_pass(struct feed *feed)
{
    feed->pass_last = etcd_keyspace_head(feed->keyspace)->revision;
    struct event_page page = {.epoch = feed->epoch,
                              .first = feed->revision + 1,
                              .last = feed->pass_last,
                              .charge = {budget_client_memory(), feed->account, 0}};
    enum etcd_error error = event_page_read(&page, feed->keyspace, NULL, select_for_live, feed);
    for (size_t i = 0; i < feed->matched.count; i++) {
        struct topic *topic = feed->matched.items[i];
        if (error == ETCD_OK) {
            serve_topic(topic, &page);
        }
        ARRAY_DEINIT(&topic->runs);
        topic_unref(topic);
    }
    ARRAY_DEINIT(&feed->matched);
    if (error == ETCD_OK) {
        feed->revision = feed->pass_last = page.last;
    }
    event_page_deinit(&page);
    return error;
}

/* Suspends if there are subscribers. Each of them then finds out by itself whether it can continue. */
static void skip_to_head(struct feed *feed)
{
    feed->pass_last = INT64_MAX;
    const struct hash_table *topics = &feed->topics;
    for (size_t i = hash_table_count(topics); i > 0; i = min_of(i - 1, hash_table_count(topics))) {
        struct topic *topic = hash_table_at(topics, i - 1);
        topic->reference_count++;
        serve_topic(topic, NULL);
        topic_unref(topic);
    }
    const struct etcd_head *head = etcd_keyspace_head(feed->keyspace);
    feed->epoch = head->epoch;
    feed->revision = feed->pass_last = head->revision;
}

static bool is_current(const struct feed *feed)
{
    const struct etcd_head *head = etcd_keyspace_head(feed->keyspace);
    return feed->epoch == head->epoch && feed->revision >= head->revision;
}

static void report_advance(const struct feed *feed)
{
    if (feed->advanced != NULL) {
        feed->advanced(feed->context);
    }
}

static void run_feed(void *context)
{
    struct feed *feed = context;
    while (!is_current(feed)) {
        enum etcd_error error = run_pass(feed);
        if (etcd_error_is_transient(error)) {
            fiber_sleep_ms(RETRY_DELAY_MS);
        } else if (error != ETCD_OK) {
            skip_to_head(feed);
        }
        report_advance(feed);
        fiber_yield_if_due();
    }
    feed->is_running = false;
}

static void on_head_changed(void *context)
{
    struct feed *feed = context;
    if (feed->is_running || is_current(feed)) {
        return;
    }
    if (feed->intervals == NULL) {
        skip_to_head(feed);
        report_advance(feed);
    } else {
        feed->is_running = true;
        fiber_start_for(feed->account, run_feed, feed);
    }
}

static bool has_keyspace(const void *item, const void *keyspace)
{
    return ((const struct feed *)item)->keyspace == keyspace;
}

struct feed *feed_of(struct etcd_keyspace *keyspace)
{
    struct feed *feed = hash_table_find(&feeds, (uintptr_t)keyspace, has_keyspace, keyspace);
    if (feed == NULL) {
        feed = mem_calloc(1, sizeof(*feed));
        feed->keyspace = keyspace;
        feed->seed = rng_seed_from_system();
        skip_to_head(feed);
        etcd_keyspace_listen(keyspace, on_head_changed, feed);
        hash_table_add(&feeds, (uintptr_t)keyspace, feed);
    }
    return feed;
}

int64_t feed_revision(const struct feed *feed)
{
    return feed->epoch == etcd_keyspace_head(feed->keyspace)->epoch ? feed->revision : 0;
}

void feed_listen(struct feed *feed, void (*advanced)(void *context), void *context)
{
    feed->advanced = advanced;
    feed->context = context;
}
