/* Holds: a shard's rows as they were at one entry of the log, for somebody who reads all of them, as a backup does.
 *
 *   HOLD is applied     every replica opens a view, and the leader's client learns the entry's index: the moment
 *   the client reads    from the view of the replica that it asks, which keeps it for that
 *   replicas count      each from its own view, and closes it if nobody reads there; who is read from counts meanwhile
 *                       and who is not needed for that is told to forget it
 *   several shards      may be held by one entry, and share its view until the last of them is done with
 *   the client is done, or nobody has used it for KV_HOLD_UNUSED_MS: the view is closed
 *
 * Nothing of it is replicated state: a replica that has lost a hold, by a restart or a snapshot, says so, and the
 * client starts over. What is forgotten goes by log time, since a view costs nothing while nothing is
 * written. The command and expiring run on the apply thread, the rest on any. */
#include "shardkv/machine/kv_machine_internal.h"

#include <stdlib.h>

/* ---- the list; with state_mutex held ---- */

struct kv_mark *kv__hold_find(struct kv_machine *machine, uint32_t shard, uint64_t moment)
{
    struct kv_mark *found = NULL;
    for (struct kv_mark *hold = machine->holds; hold != NULL; hold = hold->next) {
        if (hold->index == moment) { /* whoever reads one of its shards comes to the others, too */
            hold->until_ms = machine->holds_ms + KV_HOLD_UNUSED_MS;
            found = hold->shard == shard ? hold : found;
        }
    }
    return found;
}

/* Takes `hold` off, with the list's reference to it. */
static struct kv_mark *take_off(struct kv_machine *machine, struct kv_mark *hold)
{
    struct kv_mark **link = &machine->holds;
    while (*link != hold) {
        link = &(*link)->next;
    }
    *link = hold->next;
    (void)atomic_fetch_sub(&machine->hold_count, 1);
    return hold;
}

/* The one that was not used for longest. */
static struct kv_mark *oldest(const struct kv_machine *machine)
{
    struct kv_mark *found = machine->holds;
    for (struct kv_mark *hold = found; hold != NULL; hold = hold->next) {
        found = hold->until_ms <= found->until_ms ? hold : found; /* newer ones come first */
    }
    return found;
}

/* ---- apply thread ---- */

void kv__holds_expire(struct kv_machine *machine, uint64_t time_ms)
{
    while (atomic_load(&machine->hold_count) > 0) {
        pthread_mutex_lock(&machine->state_mutex);
        machine->holds_ms = time_ms;
        struct kv_mark *hold = time_ms > machine->holds_due_ms ? oldest(machine) : NULL;
        machine->holds_due_ms = hold != NULL ? hold->until_ms : machine->holds_due_ms;
        hold = hold != NULL && hold->until_ms < time_ms ? take_off(machine, hold) : NULL;
        pthread_mutex_unlock(&machine->state_mutex);
        if (hold == NULL) {
            return;
        }
        kv__mark_unref(machine, hold);
    }
}

void kv__holds_drop(struct kv_machine *machine)
{
    struct kv_mark *hold;
    do {
        pthread_mutex_lock(&machine->state_mutex);
        hold = machine->holds != NULL ? take_off(machine, machine->holds) : NULL;
        pthread_mutex_unlock(&machine->state_mutex);
        if (hold != NULL) {
            kv__mark_unref(machine, hold);
        }
    } while (hold != NULL);
}

/* The moment to release so that another fits; 0: there is room. It is the least recently used one
 * of the user who has the most, so that one user's snapshots cannot evict another's backup. With
 * state_mutex held. */
static uint64_t moment_to_evict(const struct kv_machine *machine)
{
    const struct kv_mark *moments[KV_HOLDS_MAX];
    uint32_t count = 0;
    for (const struct kv_mark *hold = machine->holds; hold != NULL && count < KV_HOLDS_MAX;
         hold = hold->next) {
        if (count == 0 || moments[count - 1]->index != hold->index) { /* they are adjacent */
            moments[count++] = hold;
        }
    }
    const struct kv_mark *found = NULL;
    uint32_t most = 0;
    for (uint32_t i = 0; count == KV_HOLDS_MAX && i < count; i++) { /* newer ones come first */
        uint32_t same_user = 0;
        for (uint32_t other = 0; other < count; other++) {
            same_user += moments[other]->user == moments[i]->user;
        }
        if (found == NULL || same_user > most ||
            (same_user == most && moments[i]->until_ms <= found->until_ms)) {
            found = moments[i];
            most = same_user;
        }
    }
    return found != NULL ? found->index : 0;
}

static void drop_moment(struct kv_machine *machine, uint64_t moment)
{
    struct kv_mark *hold;
    do {
        pthread_mutex_lock(&machine->state_mutex);
        hold = machine->holds;
        while (hold != NULL && hold->index != moment) {
            hold = hold->next;
        }
        hold = hold != NULL ? take_off(machine, hold) : NULL;
        pthread_mutex_unlock(&machine->state_mutex);
        if (hold != NULL) {
            kv__mark_unref(machine, hold);
        }
    } while (hold != NULL);
}

static void make_room(struct kv_machine *machine)
{
    pthread_mutex_lock(&machine->state_mutex);
    uint64_t moment = moment_to_evict(machine);
    pthread_mutex_unlock(&machine->state_mutex);
    drop_moment(machine, moment);
}

static void hold_shard(struct kv_machine *machine, uint32_t shard, const struct sm_command *of,
                       struct store_view *view, struct held_view *shared)
{
    struct kv_mark *hold = mem_calloc(1, sizeof(*hold));
    *hold = (struct kv_mark){.index = of->position.index,
                             .shard = shard,
                             .bounds = blob_ref(machine->shards[shard].bounds),
                             .tombstones = blob_ref(machine->shards[shard].tombstones),
                             .live = true,
                             .held = true,
                             .references = 1,
                             .view = view,
                             .shared = shared,
                             .map = shard_map_ref(machine->map),
                             .space = KEY_SPACE_DATA,
                             .expected = kv__sample_expected(machine, shard),
                             .version = machine->shards[shard].version,
                             .shard_ms = kv__shard_time(machine, shard),
                             .until_ms = of->time_ms + KV_HOLD_UNUSED_MS};
    shared->references++;
    hold->next = machine->holds;
    machine->holds = hold;
    (void)atomic_fetch_add(&machine->hold_count, 1);
}

int kv__apply_hold(struct kv_machine *machine, const struct kv_command *command,
                   const struct sm_command *of, int *answer)
{
    const struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL ? ERR_CONFIG_BEHIND : ERR_SHARD_RANGE;
        return 0;
    }
    *answer = kv__serves(machine, record);
    if (*answer != 0) {
        return 0;
    }
    make_room(machine);
    struct store_view *view =
        kv__read_ahead(machine, machine->store.ops->view_open(machine->store.store));
    struct held_view *shared = mem_calloc(1, sizeof(*shared));
    pthread_mutex_lock(&machine->state_mutex);
    machine->holds_ms = of->time_ms;
    machine->holds_due_ms = 0;
    hold_shard(machine, command->shard, of, view, shared);
    for (uint32_t i = command->shard + 1; i < machine->shard_count && i < command->number; i++) {
        if (kv__serves(machine, &machine->shards[i]) == 0) {
            hold_shard(machine, i, of, view, shared);
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
    if (command->kind == KV_COMMAND_PIN) {
        kv__barriers_close(machine, command->generation);
        kv_pin_adopt(machine,
                     (struct kv_pin){command->generation, of->position.index, command->user});
    }
    return 0;
}

/* ---- any thread ---- */

struct kv_mark *kv__hold_read(struct kv_machine *machine, uint32_t shard, uint64_t moment)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark *hold = kv__hold_find(machine, shard, moment);
    hold = hold != NULL && hold->view != NULL ? hold : NULL;
    if (hold != NULL) {
        hold->read = true;
        hold->references++;
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return hold;
}

void kv_hold_keep(struct kv_machine *machine, uint64_t moment)
{
    pthread_mutex_lock(&machine->state_mutex);
    for (struct kv_mark *hold = machine->holds; hold != NULL; hold = hold->next) {
        hold->read = hold->read || hold->index == moment;
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

int kv_hold_sums(struct kv_machine *machine, uint32_t shard, uint64_t moment,
                 struct kv_hold_sums *out)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *hold = kv__hold_find(machine, shard, moment);
    int error = hold == NULL ? ERR_NOT_FOUND : !hold->counted ? ERR_BUSY : 0;
    if (error == 0) {
        *out = (struct kv_hold_sums){hold->version, hold->sums.all, hold->sums.keys};
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return error;
}

static void let_go(struct kv_machine *machine, uint32_t shard, uint64_t moment, bool if_read)
{
    if (kv__gate_enter(machine) != 0) {
        return; /* the store is being replaced, and no hold survives that */
    }
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark *hold = kv__hold_find(machine, shard, moment);
    hold = hold != NULL && (if_read || !hold->read) ? take_off(machine, hold) : NULL;
    pthread_mutex_unlock(&machine->state_mutex);
    if (hold != NULL) {
        kv__mark_unref(machine, hold);
    }
    kv__gate_leave(machine);
}

void kv_hold_release(struct kv_machine *machine, uint32_t shard, uint64_t moment)
{
    let_go(machine, shard, moment, true);
}

void kv_hold_forget(struct kv_machine *machine, uint32_t shard, uint64_t moment)
{
    let_go(machine, shard, moment, false);
}

int kv_hold_version(struct kv_machine *machine, uint32_t shard, uint64_t moment, uint64_t *version)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *hold = kv__hold_find(machine, shard, moment);
    *version = hold != NULL ? hold->version : 0;
    pthread_mutex_unlock(&machine->state_mutex);
    return hold != NULL ? 0 : ERR_NOT_FOUND;
}

/* ---- pins: any thread ---- */

/* Every replica keeps the view also after it has counted a shard: it may be the next leader. */
void kv_pin_adopt(struct kv_machine *machine, struct kv_pin pin)
{
    pthread_mutex_lock(&machine->state_mutex);
    for (struct kv_mark *hold = machine->holds; hold != NULL; hold = hold->next) {
        if (hold->index == pin.moment) {
            hold->owner = pin.id;
            hold->user = pin.user;
            hold->read = true;
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

void kv_pin_renew(struct kv_machine *machine, uint64_t id, uint64_t time_ms)
{
    pthread_mutex_lock(&machine->state_mutex);
    for (struct kv_mark *hold = machine->holds; hold != NULL; hold = hold->next) {
        if (hold->owner == id && id != 0) {
            hold->until_ms = time_ms + KV_HOLD_UNUSED_MS;
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

void kv__pin_drop(struct kv_machine *machine, uint64_t id)
{
    for (bool found = id != 0; found;) { /* a request that was sent twice may have pinned twice */
        pthread_mutex_lock(&machine->state_mutex);
        const struct kv_mark *hold = machine->holds;
        while (hold != NULL && hold->owner != id) {
            hold = hold->next;
        }
        found = hold != NULL;
        uint64_t moment = found ? hold->index : 0;
        pthread_mutex_unlock(&machine->state_mutex);
        drop_moment(machine, moment);
    }
}
