/* Decides which blocked clients a change wakes, so that its cost does not depend on their number.
 *
 * A *line* is a key's clients that can replace each other: they have the same user, command and
 * replica groups. A change wakes as many of each line as the key has elements. XREAD takes nothing,
 * so its whole line wakes.
 *
 * Each consumer group has lines of its own. A change wakes only their first client, and only if it may
 * unblock it (struct stream_mark). That client then wakes as many as it has left entries for.
 *
 * Invariant: if a pop could succeed, the first client of its line is awake, or an event of the line's
 * watch is due. So a client that leaves while it is awake wakes the next one.
 *
 * A client whose turn was split may wait for a lock on another key, so it replaces no other. */
#include "gateway/redis/dispatch/internal.h"

#include "gateway/redis/commands/streams/stream.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/row_watch.h"

struct wait_line {
    LIST_ENTRY(wait_line) link;
    struct interesting_key *key;
    const struct store *store; /* NULL after its watch has failed */
    const struct command *command;
    uint64_t groups;
    uint64_t consumer_group;      /* as in struct block */
    struct stream_mark watched;   /* for a consumer group: the last head from its watch, */
    struct stream_mark committed; /* and the last one that this gateway has committed */
    struct row_listener *listener;
    bool is_open;
    struct interest_list waiters; /* oldest first */
};

struct waiters {
    ARRAY(struct session_state *) states;
};

static bool pops(const struct wait_line *line)
{
    return (line->command->flags & COMMAND_WRITE) != 0;
}

static bool is_stuck(const struct interest *waiter)
{
    return waiter->owner->state != NULL && waiter->owner->state->is_split;
}

static void collect(const struct wait_line *line, uint64_t element_count, struct waiters *out)
{
    for (const struct interest *waiter = TAILQ_FIRST(&line->waiters);
         waiter != NULL && element_count > 0; waiter = TAILQ_NEXT(waiter, link)) {
        if (waiter->owner->state != NULL) {
            ARRAY_PUSH(&out->states, waiter->owner->state);
            element_count -= pops(line) && !is_stuck(waiter);
        }
    }
}

static int compare_ages(const void *left, const void *right)
{
    uint64_t a = (*(struct session_state *const *)left)->block.number;
    uint64_t b = (*(struct session_state *const *)right)->block.number;
    return (a > b) - (a < b);
}

/* Takes `waiters`. The client that has waited longest goes first. If this gateway has committed the
 * change, the clients go before all waiting turns. */
static void wake(struct waiters waiters, bool is_local)
{
    if (waiters.states.count > 1) {
        qsort(waiters.states.items, waiters.states.count, sizeof(void *), compare_ages);
    }
    for (size_t i = 0; i < waiters.states.count; i++) {
        block_wake(waiters.states.items[i]);
    }
    for (size_t i = waiters.states.count; is_local && i-- > 0;) {
        if (waiters.states.items[i]->phase == SESSION_WAITING) {
            scheduler_prioritize(waiters.states.items[i]);
        }
    }
    ARRAY_DEINIT(&waiters.states);
}

/* Leaves out the consumer groups. `watcher` is the user whose watch has reported the change, or NULL. */
static void collect_lines(const struct interesting_key *key, const struct store *watcher,
                          struct bytes head, struct waiters *out)
{
    uint64_t element_count = head_element_count(head);
    for (const struct wait_line *line = LIST_FIRST(&key->lines); line != NULL;
         line = LIST_NEXT(line, link)) {
        if (line->consumer_group == 0 && (watcher == NULL || line->store == watcher)) {
            collect(line, element_count > 0 ? element_count : 1, out);
        }
    }
}

void wait_lines_notify(const struct interesting_key *key, const struct object *object)
{
    struct waiters waiters = {0};
    struct bytes head = object_committed_head(object);
    if (key->blocked_count > 0 && object->type != OBJECT_NONE) {
        collect_lines(key, NULL, head, &waiters);
    }
    for (struct wait_line *line = LIST_FIRST(&key->lines); line != NULL;
         line = LIST_NEXT(line, link)) {
        if (line->consumer_group != 0 && stream_mark_advance(&line->committed, head)) {
            collect(line, 1, &waiters);
        }
    }
    wake(waiters, true);
}

static void on_change(struct wait_line *line, const struct skv_change *change)
{
    struct waiters waiters = {0};
    bool is_put = change->kind == SKV_CHANGE_PUT;
    struct bytes head = is_put ? bytes_of(change->value, change->value_size) : BYTES_EMPTY;
    if (line->consumer_group != 0) {
        collect(line, stream_mark_advance(&line->watched, head) ? 1 : 0, &waiters);
    } else if (is_put || change->kind == SKV_CHANGE_LOST) {
        collect_lines(line->key, line->store, head, &waiters);
    }
    wake(waiters, false);
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct wait_line *line = context;
    struct waiters waiters = {0};
    switch (event->kind) {
    case ROW_WATCH_OPEN:
        line->is_open = true;
        collect(line, 1, &waiters);
        for (size_t i = 0; i < waiters.states.count; i++) {
            block_recheck(waiters.states.items[i]);
        }
        break;
    case ROW_WATCH_CHANGE:
        on_change(line, event->change);
        break;
    case ROW_WATCH_FAILED:
        line->store = NULL;
        collect(line, UINT64_MAX, &waiters);
        for (size_t i = 0; i < waiters.states.count; i++) { /* may free the line */
            (void)block_cancel(waiters.states.items[i], event->error);
        }
        break;
    }
    ARRAY_DEINIT(&waiters.states);
}

static struct wait_line *line_of(struct interesting_key *key, const struct session_state *state)
{
    const struct wait_line wanted = {.key = key,
                                     .store = state->session.store,
                                     .command = state->queue.first->command,
                                     .groups = state->turn.groups,
                                     .consumer_group = state->block.request.consumer_group};
    struct wait_line *line = LIST_FIRST(&key->lines);
    while (line != NULL &&
           (line->store != wanted.store || line->command != wanted.command ||
            line->groups != wanted.groups || line->consumer_group != wanted.consumer_group)) {
        line = LIST_NEXT(line, link);
    }
    if (line == NULL) {
        struct buf head = {0};
        layout_head(&head, key->db, key->name);
        line = mem_dup(&wanted, sizeof(wanted));
        TAILQ_INIT(&line->waiters);
        LIST_INSERT_HEAD(&key->lines, line, link);
        line->listener =
            row_watch_add(state->session.store, buf_view(&head), false, on_row_event, line);
        buf_deinit(&head);
    }
    return line;
}

bool wait_line_join(struct interest *interest)
{
    struct wait_line *line = line_of(interest->key, interest->owner->state);
    const struct interest *last = TAILQ_LAST(&line->waiters, interest_list);
    bool is_covered = !line->is_open ||
                      (pops(line) && last != NULL && last->owner->state != NULL && !is_stuck(last));
    TAILQ_REMOVE(&interest->key->interests, interest, link);
    TAILQ_INSERT_TAIL(&line->waiters, interest, link);
    interest->line = line;
    interest->key->blocked_count++;
    return is_covered;
}

static void wake_first(const struct wait_line *line)
{
    const struct interest *waiter = pops(line) ? TAILQ_FIRST(&line->waiters) : NULL;
    for (; waiter != NULL && is_stuck(waiter); waiter = TAILQ_NEXT(waiter, link)) {
        waiter->owner->state->block.woken = true;
    }
    if (waiter == NULL) {
        return;
    }
    struct interest_owner *next = waiter->owner;
    if (next->state == NULL) {
        next->wake_count = 1; /* it is being removed, and then wakes its own successor */
        return;
    }
    bool was_parked = next->state->phase == SESSION_PARKED;
    block_wake(next->state);
    if (was_parked) {
        scheduler_prioritize(next->state);
    }
}

void wait_line_leave(struct interest *interest)
{
    struct wait_line *line = interest->line;
    interest->key->blocked_count--;
    TAILQ_REMOVE(&line->waiters, interest, link);
    if (TAILQ_EMPTY(&line->waiters)) {
        row_watch_remove(line->listener);
        LIST_REMOVE(line, link);
        free(line);
    } else if (interest->owner->wake_count > 0) {
        wake_first(line);
        if (interest->owner->wake_count > 1) {
            struct waiters waiters = {0};
            collect(line, interest->owner->wake_count, &waiters);
            wake(waiters, true);
        }
    }
}

void wait_lines_bypass(const struct session_state *state)
{
    for (const struct interest *at = state->block.interests; at != NULL; at = at->next) {
        wake_first(at->line);
    }
}
