/* Records a run's reads, writes and settings, and applies them to the tables if it commits.
 *
 * A key enters the table when its transaction commits, with the version and the next deadline
 * that it read. A change with a higher version invalidates it, and so does a timer at the
 * deadline. Without a scope or memory for the key, the invalidation follows the reply at once. */
#include "gateway/redis/tracking/internal.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/storage/edits.h"

enum {
    SCOPE_WAIT_MS_MAX = 3000, /* a read then continues, and is invalidated after its reply */
    /* A watch usually reports the expiry sooner, and broadcasters need no second message. */
    BROADCAST_GRACE_MS = 1000,
    KEYS_PER_YIELD = 256, /* a yield splits a broadcast */
};

/* The changes before this index were made before this offset in a session's replies. */
struct reply_mark {
    struct reply_mark *next;
    size_t changed_count;
    size_t reply_offset;
};

struct recorded_read {
    struct recorded_read *next;
    const struct object *object;
    struct session *reader; /* NULL: only its expiry matters, to the user's broadcasters */
    struct key_state state;
    uint64_t last_edit;
};

struct recorded_echo {
    struct recorded_echo *next;
    const struct object *object;
    struct expected_echo echo;
};

struct tracking_run {
    struct tx *tx;
    struct tracking_table *table; /* NULL: the run's user has none */
    uint64_t started_at;
    struct tracking_turn *turns;
    struct tracking_turn **turns_end;
    struct recorded_read *reads;
    struct recorded_read **reads_end;
    struct recorded_echo *echoes;
    size_t changed_count; /* by its commands; the commit may save further heads */
    size_t flush_count;
    bool has_flushed;
    bool lacks_scope; /* it has already waited for one in vain */
    size_t step_count;
};

uint64_t tracking_run_started_at(const struct tracking_run *run)
{
    return run->started_at;
}

/* Changes arrive in the order of their indexes. */
size_t tracking_reply_offset(const struct session *session, const struct key_change *change)
{
    struct tracking_turn *turn = session->tracking_turn;
    if (turn == NULL || turn->run != change->run) {
        return SIZE_MAX;
    }
    while (turn->marks != NULL && turn->marks->changed_count <= change->index) {
        turn->marks = turn->marks->next;
    }
    return turn->marks != NULL ? turn->marks->reply_offset : SIZE_MAX;
}

/* ---- after the run ---- */

static void pace(struct tracking_run *run)
{
    if (++run->step_count % KEYS_PER_YIELD == 0) {
        fiber_yield_if_due();
    }
}

/* After AUTH with another token, the old scopes no longer apply. */
static void move_tracker(struct session *session)
{
    struct tracker *tracker = session->tracker;
    const struct tracking_settings settings = tracker->settings;
    if (tracker->has_keys || settings.broadcasts) {
        tracker_invalidate_all(tracker);
    }
    tracking_session_reset(session);
    if (settings.broadcasts || session->store == NULL) {
        session->quit = true;
    } else {
        tracker_configure(session, &settings);
    }
}

static void apply_settings(const struct tracking_turn *turn)
{
    struct session *session = turn->session;
    if (turn->was_turned_off) {
        tracking_session_reset(session);
    }
    if (turn->is_reconfigured && turn->settings.is_on) {
        tracker_configure(session, &turn->settings);
        session->quit |=
            turn->settings.broadcasts && turn->table->scope_failed_at > turn->run->started_at;
    }
    if (session->tracker != NULL) {
        session->tracker->settings.caching = turn->settings.caching;
        session->tracker->awaits_replies = true;
    }
}

static void apply_read(const struct tracking_run *run, const struct recorded_read *read)
{
    struct tracking_table *table = run->table;
    const struct object *object = read->object;
    const struct key_change change = {.db = object->db, .key = object->key};
    struct tracker *tracker = read->reader != NULL ? read->reader->tracker : NULL;
    bool is_current = (read->last_edit == 0 || read->last_edit == object_last_edit(object)) &&
                      tracking_scope_covers(table, object, run->started_at) &&
                      !tracking_table_has_overtaken(table, run->started_at, object, read->state);
    if (tracker != NULL && !tracker->settings.broadcasts) {
        is_current = is_current && tracked_keys_add(table, object, read->state, tracker);
    } else if (read->state.expires_ms != 0) {
        struct key_state state = read->state;
        state.expires_ms += state.expires_ms < INT64_MAX / 2 ? BROADCAST_GRACE_MS : 0;
        if (!tracked_keys_add(table, object, state, NULL)) {
            tracking_table_broadcast(table, &change);
        }
    }
    if (tracker != NULL && !is_current) {
        tracker_invalidate(tracker, &change);
    }
    tracking_table_enforce_limits(table);
}

static void apply_reads(struct tracking_run *run, bool of_own_changes)
{
    for (const struct recorded_read *read = run->reads; read != NULL; read = read->next) {
        pace(run);
        if ((read->last_edit != 0) == of_own_changes) {
            apply_read(run, read);
        }
    }
}

static void apply_change(const struct object *object, struct key_change change,
                         const struct tracking_table *skipped)
{
    change.db = object->db;
    change.key = object->key;
    change.version = UINT64_MAX;
    struct tracking_scope *scope = NULL;
    while ((scope = tracking_scope_next(scope, change.db, change.key)) != NULL) {
        if (scope->table != skipped) {
            tracking_table_apply(scope->table, &change);
        }
    }
}

static void apply_changes(struct tracking_run *run)
{
    const struct tracking_turn *turn = run->turns;
    for (size_t i = 0; i < run->changed_count; i++) {
        const struct object *object = tx_changed_at(run->tx, i);
        struct key_change change = {.run = run, .index = i};
        while (turn != NULL && turn->next != NULL && turn->next->first_changed <= i) {
            turn = turn->next;
        }
        if (turn != NULL &&
            (turn->next == NULL || object_last_edit(object) <= turn->next->first_edit)) {
            change.writer = turn->session;
        }
        pace(run);
        apply_change(object, change, run->has_flushed ? run->table : NULL);
    }
}

static void end_run(void *context, bool committed)
{
    struct tracking_run *run = context;
    struct tracking_table *table = run->table;
    for (const struct tracking_turn *turn = run->turns; turn != NULL; turn = turn->next) {
        if (turn->session->tracker != NULL && turn->session->store != turn->table->store) {
            move_tracker(turn->session);
        }
        if (committed) {
            apply_settings(turn);
        }
    }
    if (committed) {
        apply_reads(run, false);
        apply_changes(run);
        apply_reads(run, true);
    }
    for (const struct recorded_echo *at = run->echoes; at != NULL; at = at->next) {
        pace(run);
        if (echo_settle(at->echo, committed)) {
            apply_change(at->object, (struct key_change){0}, NULL);
        }
    }
    for (const struct tracking_turn *turn = run->turns; turn != NULL; turn = turn->next) {
        turn->session->tracking_turn = NULL;
    }
    if (table != NULL) {
        if (committed && run->has_flushed) {
            tracking_table_reset(table, true);
        }
        table->flush_count -= run->flush_count;
        table->run_count--;
    }
}

/* ---- during the run ---- */

struct tracking_run *tracking_begin_run(struct tx *tx)
{
    if (!tracking__is_used()) {
        return NULL;
    }
    struct tracking_run *run = tx_alloc(tx, sizeof(*run));
    *run = (struct tracking_run){.tx = tx,
                                 .table = tracking_table_find(tx_store(tx)),
                                 .started_at = tracking__now(),
                                 .turns_end = &run->turns,
                                 .reads_end = &run->reads};
    if (run->table != NULL) {
        run->table->run_count++;
    }
    tx_cleanup(tx, end_run, run);
    return run;
}

static void add_mark(struct tracking_turn *turn, size_t reply_offset)
{
    size_t changed_count = tx_changed_count(turn->run->tx);
    if (turn->settings.is_on &&
        changed_count > (turn->last_mark != NULL ? turn->last_mark->changed_count : 0)) {
        struct reply_mark *mark = tx_alloc(turn->run->tx, sizeof(*mark));
        *mark = (struct reply_mark){NULL, changed_count, reply_offset};
        *(turn->last_mark != NULL ? &turn->last_mark->next : &turn->marks) = mark;
        turn->last_mark = mark;
    }
}

void tracking_begin_turn(struct tracking_run *run, struct session *session)
{
    if (run == NULL || run->table == NULL) {
        return;
    }
    struct tracking_turn *turn = tx_alloc(run->tx, sizeof(*turn));
    *turn = (struct tracking_turn){.run = run,
                                   .table = run->table,
                                   .session = session,
                                   .first_changed = tx_changed_count(run->tx),
                                   .first_edit = tx_edit_count(run->tx)};
    if (session->tracker != NULL) {
        turn->settings = session->tracker->settings;
    }
    *run->turns_end = turn;
    run->turns_end = &turn->next;
    session->tracking_turn = turn;
    add_mark(turn, 0);
}

/* A read that precedes the watch could miss a change, so the run starts again. */
static void require_scope(struct tracking_run *run, const struct object *object)
{
    if (run->lacks_scope || tracking_scope_covers(run->table, object, run->started_at)) {
        return;
    }
    uint32_t wait_ms = (uint32_t)min_of(store_timeout_ms(run->table->store) / 4, SCOPE_WAIT_MS_MAX);
    (void)tracking_scope_require(run->table, object->db, object->key, wait_ms);
    if (tracking_scope_covers(run->table, object, UINT64_MAX)) {
        tx_retry(run->tx);
    }
    run->lacks_scope = true;
}

static struct key_state state_of(struct tx *tx, struct object *object)
{
    struct key_state state = {object_read_version(object), object->type != OBJECT_NONE,
                              object->expire_at_ms};
    int64_t field_ms = object->type == OBJECT_HASH ? hash_first_deadline(tx, object) : 0;
    if (field_ms != 0 && (state.expires_ms == 0 || field_ms < state.expires_ms)) {
        state.expires_ms = field_ms;
    }
    return state;
}

static bool is_cached(const struct tracking_settings *settings, struct bytes key)
{
    if (settings->broadcasts) {
        return tracking_find_prefix(settings, key) != NULL;
    }
    return settings->is_on &&
           (settings->opts_in ? settings->caching : !(settings->opts_out && settings->caching));
}

static bool is_broadcast(const struct tracking_table *table, struct bytes key)
{
    bool found = false;
    for (size_t i = 0; i < hash_table_count(&table->broadcasters) && !found; i++) {
        const struct tracker *tracker = hash_table_at(&table->broadcasters, i);
        found = is_cached(&tracker->settings, key);
    }
    return found;
}

static void record_read(void *context, struct bytes key)
{
    const struct call *call = context;
    const struct tracking_turn *turn = call->session->tracking_turn;
    struct tracking_run *run = turn->run;
    bool is_own = is_cached(&turn->settings, key);
    if ((!is_own && !is_broadcast(run->table, key)) || !tx_knows_key(call->tx, call->db, key)) {
        return;
    }
    struct object *object = tx_get(call->tx, call->db, key);
    struct key_state state = state_of(call->tx, object);
    require_scope(run, object);
    if (is_own || state.expires_ms != 0) {
        struct recorded_read *read = tx_alloc(call->tx, sizeof(*read));
        *read = (struct recorded_read){NULL, object, is_own ? call->session : NULL, state,
                                       object_last_edit(object)};
        *run->reads_end = read;
        run->reads_end = &read->next;
    }
}

static void record_reads(struct call call)
{
    command_visit_keys(call.command, call.argc, call.argv, record_read, &call);
}

static bool is_named(const struct call *call, const char *prefix)
{
    return strncmp(call->command->name, prefix, strlen(prefix)) == 0;
}

/* CLIENT CACHING lasts through other CLIENT commands, and from MULTI to EXEC. */
static bool ends_caching(const struct call *call)
{
    return !is_named(call, "client") &&
           (call->session->dispatcher->multi_count(call->session) < 0 || is_named(call, "exec"));
}

void tracking_run_command(struct call *call, void (*execute)(struct call *call))
{
    struct tracking_turn *turn = call->session->tracking_turn;
    struct tracking_run *run = turn->run;
    const struct buf *replies = &call->reply->buf;
    size_t reply_offset = replies->size;
    bool is_script = is_named(call, "eval") || is_named(call, "fcall");
    bool is_flush = is_named(call, "flush");
    run->flush_count += is_flush;
    run->table->flush_count += is_flush;
    turn->caller = is_script ? call : turn->caller;
    execute(call);
    if (replies->size == reply_offset) {
        return; /* it blocks */
    }
    run->has_flushed |= is_flush && replies->data[reply_offset] != '-';
    if (is_script) {
        turn->caller = NULL;
    } else if ((call->command->flags & COMMAND_READONLY) != 0) {
        /* Redis 7.0 tracks a script's declared keys, and later versions those that it reads. */
        if (turn->caller != NULL) {
            record_reads(*turn->caller);
            turn->caller = NULL;
        }
        record_reads(*call);
    }
    if (!call->nested) {
        turn->settings.caching = turn->settings.caching && !ends_caching(call);
        add_mark(turn, replies->size);
    }
}

void tracking_prepare_commit(struct tracking_run *run)
{
    if (run == NULL) {
        return;
    }
    run->changed_count = tx_changed_count(run->tx);
    for (size_t i = 0; i < run->changed_count; i++) {
        const struct object *object = tx_changed_at(run->tx, i);
        struct tracking_scope *scope = NULL;
        fiber_work(FIBER_ITEM_WORK);
        while ((scope = tracking_scope_next(scope, object->db, object->key)) != NULL) {
            if (scope->late_checks <= TRACKING_LATE_CHECKS_MAX) {
                struct recorded_echo *added = tx_alloc(run->tx, sizeof(*added));
                *added =
                    (struct recorded_echo){run->echoes, object, echo_expect(scope, object->key)};
                run->echoes = added;
            }
        }
    }
}
