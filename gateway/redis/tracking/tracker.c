/* A tracker's lifetime and settings. */
#include "gateway/redis/tracking/internal.h"

#include "base/min_max.h"
#include "gateway/common/runtime/loop.h"

enum { PREFIX_OVERHEAD_BYTES = 128 };

static bool has_id(const void *tracker, const void *id)
{
    return ((const struct tracker *)tracker)->id == *(const uint64_t *)id;
}

struct tracker *tracker_find(const struct tracking_table *table, uint64_t id)
{
    return hash_table_find(&table->trackers, id, has_id, &id);
}

static int compare_with_prefix(const void *key, const void *item)
{
    const struct bytes *name = key;
    const struct bytes *prefix = item;
    return bytes_compare(bytes_of(name->data, min_of(name->size, prefix->size)), *prefix);
}

const struct bytes *tracking_find_prefix(const struct tracking_settings *settings, struct bytes key)
{
    if (settings->prefix_count == 0) {
        return NULL;
    }
    return bsearch(&key, settings->prefixes, settings->prefix_count, sizeof(key),
                   compare_with_prefix);
}

/* The new prefixes may point into the old ones. */
static void replace_settings(struct tracker *tracker, struct tracking_settings settings)
{
    struct topic_table *tallies = &tracker->table->prefixes;
    size_t size = sizeof(*tracker);
    settings.prefixes = mem_dup(settings.prefixes, settings.prefix_count * sizeof(struct bytes));
    for (size_t i = 0; i < settings.prefix_count; i++) {
        struct bytes *prefix = &settings.prefixes[i];
        prefix->data = mem_dup(prefix->data, prefix->size);
        topic_tally_add(tallies, (struct topic){.name = *prefix}, 1);
        size += PREFIX_OVERHEAD_BYTES + 2 * prefix->size;
    }
    for (size_t i = 0; i < tracker->settings.prefix_count; i++) {
        struct bytes prefix = tracker->settings.prefixes[i];
        topic_tally_add(tallies, (struct topic){.name = prefix}, -1);
        free((void *)prefix.data);
    }
    free(tracker->settings.prefixes);
    tracker->settings = settings;
    charge_force(&tracker->charge, size);
}

void tracker_configure(struct session *session, const struct tracking_settings *settings)
{
    struct tracker *tracker = session->tracker;
    if (tracker == NULL) {
        tracker = mem_alloc(sizeof(*tracker));
        *tracker = (struct tracker){.id = tracking__now(),
                                    .session = session,
                                    .table = tracking_table_of(session),
                                    .charge = accounting_charge_of(session->store),
                                    .pending_charge = accounting_charge_of(session->store)};
        hash_table_add(&tracker->table->trackers, tracker->id, tracker);
        if (settings->broadcasts) {
            hash_table_add(&tracker->table->broadcasters, tracker->id, tracker);
        }
        session->tracker = tracker;
    }
    tracker->has_broken_redirect = false;
    replace_settings(tracker, *settings);
}

void tracking_session_reset(struct session *session)
{
    struct tracker *tracker = session->tracker;
    if (tracker == NULL) {
        return;
    }
    struct tracking_table *table = tracker->table;
    table->used_ms = loop_monotonic_ms();
    hash_table_remove(&table->trackers, tracker->id, tracker);
    if (tracker->settings.broadcasts) {
        hash_table_remove(&table->broadcasters, tracker->id, tracker);
    }
    tracker_discard_pending(tracker);
    replace_settings(tracker, (struct tracking_settings){0});
    free(tracker->settings.prefixes);
    charge_release(&tracker->charge);
    free(tracker);
    session->tracker = NULL;
}

void tracker_disconnect(const struct tracker *tracker)
{
    struct session *session = tracker->session;
    if (session->connection != NULL) {
        session->transport->close(session->connection, true);
    }
}

void tracking_note_refusal(struct session *session)
{
    if (session->tracker != NULL && session->dispatcher->multi_count(session) < 0) {
        session->tracker->settings.caching = false;
    }
}

const char *tracking_flags(const struct session *session)
{
    static const char *const flags[2][2] = {{"t", "tB"}, {"tR", "tRB"}};
    const struct tracker *tracker = session->tracker;
    return tracker != NULL ? flags[tracker->has_broken_redirect][tracker->settings.broadcasts] : "";
}

int64_t tracking_redirect(const struct session *session)
{
    return session->tracker != NULL ? (int64_t)session->tracker->settings.redirect_id : -1;
}
