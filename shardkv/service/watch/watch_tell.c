/* What watches are told. Those that are up to date are in the index: each change goes to whom it concerns, one message
 * for each client and piece of the log. Those that are behind read their own shard's changes until they are where the
 * others are. A client that takes no more puts its watches behind; what was sent to it so far is known exactly, so
 * nothing is told twice. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "proto/version_floor.h"

#include <stdlib.h>

METRIC(watch_told_count, COUNTER, "changes sent to watchers")

enum {
    PIECES_A_TURN = 16,
    STEPS_A_TURN = 1024,             /* of each account */
    OUT_BYTES = 256 * 1024,          /* one message, unless a single change is larger */
    ALL_OUT_BYTES = 8 * 1024 * 1024, /* unsent messages of all watchers, which are not charged */
    /* The bytes of one piece that are sent before each account is limited to ACCOUNT_OUT_BYTES more. */
    SHARED_OUT_BYTES = 32 * 1024 * 1024,
    ACCOUNT_OUT_BYTES = 8 * 1024 * 1024, /* also in each turn of the watches that are behind */
    POSITIONS_EVERY_MS = 1000,
    POSITIONS_SHARE = 20, /* of the time goes to telling them, at most */
};

void watch__know_shard(struct key_watch *hub, uint32_t shard, uint64_t newest)
{
    struct shard_told *told = &hub->told[shard];
    if (!told->known) {
        told->known = true;
        told->number = change_log_number_before(hub->changes, shard, hub->at, newest);
    }
}

/* ---- each account's share of a piece or a turn ---- */

struct share {
    uint64_t account;
    uint32_t steps;
    size_t bytes;
};

struct shares {
    size_t shared_bytes;
    ARRAY(struct share) list;
};

static struct share *share_of(struct shares *shares, const struct watcher *watcher)
{
    size_t i = 0;
    while (i < shares->list.count && shares->list.items[i].account != watcher->memory.account) {
        i++;
    }
    if (i == shares->list.count) {
        ARRAY_PUSH(&shares->list, (struct share){.account = watcher->memory.account});
    }
    return &shares->list.items[i];
}

/* Returns whether the watcher's account may be sent so much more of the piece. */
static bool take_share(const struct key_watch *hub, struct shares *shares,
                       const struct watcher *watcher, size_t bytes)
{
    if (shares->shared_bytes < SHARED_OUT_BYTES) {
        shares->shared_bytes += bytes;
        return true;
    }
    if (shares->list.count == 0) {
        for (const struct watcher *other = hub->watchers; other != NULL; other = other->next) {
            (void)share_of(shares, other);
        }
    }
    struct share *share = share_of(shares, watcher);
    bool fits = share->bytes < ACCOUNT_OUT_BYTES || shares->list.count == 1;
    share->bytes += bytes;
    return fits;
}

/* ---- falling behind -------------------------------------------------------------------------- */

static void fall_behind(struct key_watch *hub, struct watch *watch, uint64_t after)
{
    watch_index_remove(&hub->index, watch);
    watch->after = after > watch->after ? after : watch->after;
    watch->state = WATCH_BEHIND;
    watch__list_add(&hub->behind, watch);
}

/* `done` changes of the piece were told to everybody else, and the first `out_to` of them to this one. */
static void watcher_falls_behind(struct key_watch *hub, struct watcher *watcher, uint32_t done)
{
    for (struct watch *watch = watcher->watches; watch != NULL; watch = watch->next_of_watcher) {
        if (watch->state != WATCH_LIVE) {
            continue;
        }
        uint64_t after = hub->told[watch->shard].number;
        uint32_t sent = watcher->out_piece == hub->piece_number ? watcher->out_to : 0;
        for (uint32_t i = sent; i < done; i++) {
            const struct kept_change *unsent = &hub->piece.changes[i];
            after -=
                unsent->shard == watch->shard ? unsent->number - kept_change_previous(unsent) : 0;
        }
        fall_behind(hub, watch, after);
    }
}

static void shard_falls_behind(struct key_watch *hub, uint32_t shard)
{
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        for (struct watch *watch = watcher->watches; watch != NULL;
             watch = watch->next_of_watcher) {
            if (watch->state == WATCH_LIVE && watch->shard == shard) {
                fall_behind(hub, watch, hub->told[shard].number);
            }
        }
    }
}

/* ---- those that are up to date --------------------------------------------------------------- */

/* What is in `out` are changes among the first `done` of the piece. */
static void flush(struct key_watch *hub, struct watcher *watcher, uint32_t done)
{
    hub->out_bytes -= watcher->out.size;
    if (watcher->out.size > 0 && rpc_stream_send(watcher->stream, &watcher->out) != 0) {
        watcher->full = true;
        watcher_falls_behind(hub, watcher, done);
    }
    watcher->out_to = done;
    watcher->out_piece = hub->piece_number;
    buf_deinit(&watcher->out);
}

static void flush_all(struct key_watch *hub, uint32_t done)
{
    while (hub->due != NULL) {
        struct watcher *watcher = hub->due;
        hub->due = watcher->due;
        watcher->is_due = false;
        flush(hub, watcher, done);
    }
}

struct telling {
    struct key_watch *hub;
    const struct kept_change *change;
};

/* watch_found_fn */
static void found(void *context, struct watch *watch)
{
    const struct telling *telling = context;
    struct watcher *watcher = watch->watcher;
    if (telling->change->number <= watch->after) {
        return; /* it began behind this one */
    }
    if (!watch__passes(telling->hub, watch, telling->change)) {
        return;
    }
    if (watcher->id_count == watcher->id_capacity) {
        watcher->id_capacity = watcher->id_capacity == 0 ? 4 : watcher->id_capacity * 2;
        watcher->ids = mem_realloc(watcher->ids, watcher->id_capacity * sizeof(*watcher->ids));
    }
    if (watcher->id_count == 0) {
        watcher->found = telling->hub->found;
        telling->hub->found = watcher;
        watcher->wants_value = false;
    }
    watcher->wants_value |= watch__wants_value(watch, telling->change);
    watcher->ids[watcher->id_count++] = watch->id;
}

/* The index finds watches by single keys. Markers are rare, so they visit every watch. */
static void find_for_marker(struct telling *telling)
{
    for (struct watcher *watcher = telling->hub->watchers; watcher != NULL;
         watcher = watcher->next) {
        for (struct watch *watch = watcher->watches; watch != NULL;
             watch = watch->next_of_watcher) {
            if (watch->state == WATCH_LIVE && watch__wants_marker(watch, telling->change)) {
                found(telling, watch);
            }
        }
    }
}

/* locked_ms is in log time, which omits an outage of all replicas. Every such outage precedes this process's start. */
static uint32_t locked_ms_of(const struct key_watch *hub, const struct kept_change *change)
{
    if (change->locked_ms == 0 || change->locked_ms == CHANGE_LOCKED_UNKNOWN) {
        return change->locked_ms;
    }
    uint64_t joined_ms = node_joined_log_time(hub->options.node);
    bool spans_restart =
        change->time_ms >= joined_ms && change->time_ms - joined_ms < change->locked_ms;
    return spans_restart && joined_ms != 0 ? CHANGE_LOCKED_UNKNOWN : change->locked_ms;
}

/* Without a stored time, the age in log time dates the change: late, after an outage of all replicas. */
static uint64_t unix_ms_of(const struct key_watch *hub, const struct kept_change *change)
{
    if (hub->options.clock == NULL) {
        return 0;
    }
    return change->unix_ms != 0 ? change->unix_ms : hub->log_begun_ms + change->time_ms;
}

static void put_change(const struct key_watch *hub, const struct kept_change *change, uint64_t *ids,
                       uint32_t id_count, bool with_value, struct buf *out)
{
    struct msg_key_change told = {.watch_count = id_count,
                                  .watch_ids = ids,
                                  .kind = change->kind,
                                  .number = change->number,
                                  .key = change->key,
                                  .value = with_value ? change->value : BYTES_EMPTY,
                                  .txn = change->txn,
                                  .stamp = change->stamp,
                                  .locked_ms = locked_ms_of(hub, change),
                                  .time_ms = unix_ms_of(hub, change),
                                  .ttl_ms = change->ttl_ms};
    const struct msg_watch_keys_response response = {.change_count = 1, .changes = &told};
    msg_watch_keys_response_encode(&response, out);
    metric_add(&watch_told_count, id_count);
}

static void put_marker(const struct key_watch *hub, struct watch *watch, struct kept_change marker,
                       struct buf *out)
{
    struct buf storage = {0};
    if (watch__redact_marker(hub, watch, &marker, &storage)) {
        put_change(hub, &marker, &watch->id, 1, true, out);
    }
    buf_deinit(&storage);
}

static void tell_change(struct key_watch *hub, struct shares *shares, uint32_t i)
{
    const struct kept_change *change = &hub->piece.changes[i];
    struct telling telling = {.hub = hub, .change = change};
    struct shard_told *told = &hub->told[change->shard];
    if (told->known && kept_change_previous(change) != told->number) {
        /* The shard was elsewhere, and is back. */
        flush_all(hub, i);
        shard_falls_behind(hub, change->shard);
    }
    if (change->kind == KEY_MARKER) {
        find_for_marker(&telling);
    } else {
        watch_index_find(&hub->index, change->shard, change->key, found, &telling);
    }
    told->number = change->number;
    told->unreported = true;
    while (hub->found != NULL) {
        struct watcher *watcher = hub->found;
        hub->found = watcher->found;
        hub->out_bytes -= watcher->out.size;
        size_t bytes =
            change->key.size + change->value.size + watcher->id_count * sizeof(*watcher->ids);
        /* Each watch of a restricted user gets its own marker, when it catches up. */
        bool needs_redaction = change->kind == KEY_MARKER && watcher->view.id != 0;
        if (needs_redaction || !take_share(hub, shares, watcher, bytes)) {
            watcher->id_count = 0;
            buf_deinit(&watcher->out);
            watcher_falls_behind(hub, watcher, i + 1);
            continue;
        }
        put_change(hub, change, watcher->ids, watcher->id_count, watcher->wants_value,
                   &watcher->out);
        hub->out_bytes += watcher->out.size;
        watcher->id_count = 0;
        if (!watcher->is_due) {
            watcher->is_due = true;
            watcher->due = hub->due;
            hub->due = watcher;
        }
        if (watcher->out.size >= OUT_BYTES || hub->out_bytes >= ALL_OUT_BYTES) {
            flush(hub, watcher, i + 1);
        }
    }
}

static void tell_piece(struct key_watch *hub)
{
    if (!change_log_read(hub->changes, &hub->at, &hub->piece)) {
        /* So much was changed that it went before its turn came: who has lost something will see. */
        for (uint32_t shard = 0; shard < SHARD_COUNT_MAX; shard++) {
            if (hub->index.by_shard[shard] > 0) {
                shard_falls_behind(hub, shard);
            }
            hub->told[shard].known = false;
        }
        return;
    }
    hub->piece_number++;
    struct shares shares = {0};
    for (uint32_t i = 0; i < hub->piece.count; i++) {
        tell_change(hub, &shares, i);
    }
    ARRAY_DEINIT(&shares.list);
    flush_all(hub, hub->piece.count);
    change_piece_release(&hub->piece);
}

/* ---- those that are behind ------------------------------------------------------------------- */

/* What comes next for it is not here any more: it is told so, and goes on from now. */
static void lose(struct key_watch *hub, struct watch *watch, const struct kv_table *table)
{
    uint64_t newest = 0;
    int error = kv_machine_served_version(hub->options.machine, watch->shard, &newest);
    if (error != 0) {
        watch__refuse(hub, watch, table, error, NULL);
        return;
    }
    /* After a jump to a version floor it resumes at the floor, and so sees every restored row. */
    uint64_t floor = change_log_floor(hub->changes, watch->shard);
    watch->after = floor > watch->after ? floor : newest;
    struct msg_watch_keys_response response = {.after = watch->after, .lost = true};
    watch__answer(hub, watch, 0, NULL, &response);
}

/* The shard's version in `table`, if it can have jumped there without a change; else 0. */
static uint64_t floor_of(const struct kv_table *table, uint32_t shard)
{
    uint64_t version = table->shards[shard].version;
    return version > VERSION_CLOCK_MIN_US || shard_map_is_range(table->map, shard) ? version : 0;
}

/* `all_told`: hub->at is after every change that was made before `table`. */
static void step(struct key_watch *hub, struct watch *watch, const struct kv_table *table,
                 bool all_told, struct share *share)
{
    struct change_piece *piece = &hub->piece;
    if (!change_log_read_shard(hub->changes, watch->shard, watch->after, hub->at, piece)) {
        lose(hub, watch, table);
        return;
    }
    const struct shard_told *told = &hub->told[watch->shard];
    int elsewhere = piece->count == 0 ? kv_table_serves(table, watch->shard) : 0;
    if (elsewhere != 0) {
        /* It must not become live: more of the shard's history may be imported, and live watches do not see that. */
        if (all_told) {
            watch__refuse(hub, watch, table, elsewhere, NULL);
        }
        return;
    }
    if (piece->count == 0 && told->known && watch->after < told->number &&
        told->number <= floor_of(table, watch->shard)) {
        lose(hub, watch, table); /* tell_floor reaches only live watches */
        return;
    }
    if (piece->count == 0) {
        uint64_t newest = 0;
        if (!told->known) {
            (void)!kv_machine_served_version(hub->options.machine, watch->shard, &newest);
            watch__know_shard(hub, watch->shard, newest);
        }
        watch__list_remove(watch);
        watch->state = WATCH_LIVE;
        watch->watcher->lacks_positions |= watch->resume; /* it may have passed other keys */
        watch_index_add(&hub->index, watch);
        watch__note_live(hub, watch, table);
        return;
    }
    struct buf out = {0};
    uint32_t done = 0;
    while (done < piece->count && out.size < OUT_BYTES) {
        const struct kept_change *change = &piece->changes[done++];
        bool wanted = change->kind == KEY_MARKER ? watch__wants_marker(watch, change)
                                                 : watch_wants(watch, change->key);
        if (wanted && change->kind == KEY_MARKER) {
            put_marker(hub, watch, *change, &out);
        } else if (wanted && watch__passes(hub, watch, change)) {
            put_change(hub, change, &watch->id, 1, watch__wants_value(watch, change), &out);
        }
    }
    share->bytes += out.size;
    if (out.size > 0 && rpc_stream_send(watch->watcher->stream, &out) != 0) {
        watch->watcher->full = true;
    } else {
        watch->after = piece->changes[done - 1].number;
    }
    buf_deinit(&out);
    change_piece_release(piece);
}

/* True: there is more to do. */
static bool catch_up(struct key_watch *hub, const struct kv_table *table, bool all_told)
{
    struct shares shares = {0};
    struct watch *watch = hub->behind;
    for (struct watch *next = NULL; watch != NULL; watch = next) {
        const struct watcher *watcher = watch->watcher;
        next = watch->next;
        if (watcher->full || watcher->ended) {
            continue;
        }
        struct share *share = share_of(&shares, watcher);
        if (share->steps++ < STEPS_A_TURN && share->bytes < ACCOUNT_OUT_BYTES) {
            step(hub, watch, table, all_told, share);
        }
    }
    ARRAY_DEINIT(&shares.list);
    for (watch = hub->behind; watch != NULL; watch = watch->next) {
        if (!watch->watcher->full && !watch->watcher->ended) {
            return true;
        }
    }
    return false;
}

/* ---- shards that have left ------------------------------------------------------------------- */

/* With all changes told that were made before `table`. */
static void end_those_of(struct key_watch *hub, uint32_t shard, const struct kv_table *table,
                         int error)
{
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        struct watch *next = NULL;
        for (struct watch *watch = watcher->watches; watch != NULL; watch = next) {
            next = watch->next_of_watcher;
            if (watch->state == WATCH_LIVE && watch->shard == shard) {
                uint64_t told = hub->told[shard].number;
                watch->after = told > watch->after ? told : watch->after;
                watch__refuse(hub, watch, table, error, NULL);
            }
        }
    }
}

/* All changes before `table` are delivered, so a higher version there is a version floor. Watches learn of
 * it now, not with the shard's next change, which may never come. */
static void tell_floor(struct key_watch *hub, uint32_t shard, const struct kv_table *table)
{
    uint64_t floor = floor_of(table, shard);
    if (!hub->told[shard].known || hub->told[shard].number >= floor) {
        return;
    }
    hub->told[shard].number = floor;
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        for (struct watch *watch = watcher->watches; watch != NULL;
             watch = watch->next_of_watcher) {
            if (watch->state == WATCH_LIVE && watch->shard == shard && watch->after < floor) {
                struct msg_watch_keys_response response = {.after = floor, .lost = true};
                watch->after = floor;
                watch__answer(hub, watch, 0, NULL, &response);
            }
        }
    }
}

static void end_left(struct key_watch *hub, const struct kv_table *table)
{
    for (uint32_t shard = 0; shard < table->shard_count && hub->index.count > 0; shard++) {
        int error = hub->index.by_shard[shard] > 0 ? kv_table_serves(table, shard) : 0;
        if (error != 0) {
            end_those_of(hub, shard, table, error);
        } else if (hub->index.by_shard[shard] > 0) {
            tell_floor(hub, shard, table);
        }
    }
}

/* ---- positions ------------------------------------------------------------------------------- */

/* Of a client whose watches are all up to date: how far each of its shards has been told, once a shard. `asked`: also
 * what it was told before. */
static void tell_positions_to(struct key_watch *hub, struct watcher *watcher, bool asked,
                              struct msg_shard_position *positions, bool *seen)
{
    uint32_t count = 0;
    bool wants_all = asked || watcher->lacks_positions;
    bool live = !watcher->full && !watcher->ended;
    for (const struct watch *watch = watcher->watches; live && watch != NULL;
         watch = watch->next_of_watcher) {
        live = watch->state == WATCH_LIVE;
        if (live && !seen[watch->shard] && (wants_all || hub->told[watch->shard].unreported)) {
            seen[watch->shard] = true;
            positions[count++] = (struct msg_shard_position){
                .shard = watch->shard, .after = hub->told[watch->shard].number};
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        seen[positions[i].shard] = false;
    }
    watcher->lacks_positions = !live;
    if (asked || (live && count > 0)) {
        const struct msg_watch_keys_response response = {
            .told_count = live ? count : 0, .told = positions, .positions = asked};
        struct buf bytes = {0};
        msg_watch_keys_response_encode(&response, &bytes);
        watcher->lacks_positions |= rpc_stream_send(watcher->stream, &bytes) != 0;
        buf_deinit(&bytes);
    }
}

/* Before so much has been changed that somebody whose keys are quiet could not go on elsewhere. */
static void tell_positions(struct key_watch *hub, const struct kv_table *table)
{
    uint64_t bytes = change_log_bytes(hub->changes);
    uint64_t now_ms = node_log_time(hub->options.node);
    uint64_t since_ms = now_ms - hub->told_ms;
    bool due = since_ms >= POSITIONS_EVERY_MS ||
               bytes - hub->told_bytes >= change_log_capacity(hub->changes) / 8;
    if (hub->index.count == 0 || bytes == hub->told_bytes || !due ||
        since_ms < hub->told_pause_ms) {
        return;
    }
    struct msg_shard_position *positions = mem_calloc(table->shard_count, sizeof(*positions));
    bool *seen = mem_calloc(table->shard_count, sizeof(*seen));
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        tell_positions_to(hub, watcher, false, positions, seen);
    }
    for (uint32_t shard = 0; shard < table->shard_count; shard++) {
        hub->told[shard].unreported = false;
    }
    free(positions);
    free(seen);
    hub->told_bytes = bytes;
    hub->told_ms = node_log_time(hub->options.node);
    hub->told_pause_ms = (hub->told_ms - now_ms) * POSITIONS_SHARE;
}

void watch__answer_asking(struct key_watch *hub)
{
    if (hub->asking == NULL) {
        return;
    }
    struct msg_shard_position *positions = mem_calloc(SHARD_COUNT_MAX, sizeof(*positions));
    bool *seen = mem_calloc(SHARD_COUNT_MAX, sizeof(*seen));
    while (hub->asking != NULL) {
        struct watcher *watcher = hub->asking;
        hub->asking = watcher->next_asking;
        watcher->asks = false;
        tell_positions_to(hub, watcher, true, positions, seen);
    }
    free(positions);
    free(seen);
}

bool watch__tell(struct key_watch *hub)
{
    if (hub->index.count == 0 && hub->behind == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(hub->options.machine);
    uint64_t end = change_log_end(hub->changes); /* after the table: see end_left */
    hub->log_begun_ms = watch__now_ms(hub) - node_log_time(hub->options.node);
    for (uint32_t i = 0; i < PIECES_A_TURN && hub->at < end; i++) {
        tell_piece(hub);
    }
    bool more = hub->at < end;
    more = catch_up(hub, table, !more) || more;
    if (hub->at >= end) {
        end_left(hub, table);
        watch__announce_prefixes(hub, table);
    }
    tell_positions(hub, table);
    kv_table_unref(table);
    return more;
}
