/* See comparison.h. A comparison is an object with a count of who may still add to it: the caller with
 * his own sums, and each call that is out. Who adds last frees it; whoever makes `judge` agree tells
 * `done`.
 *
 * Who is not ready is asked again for as long as somebody else's answer is missing. That one may be silent, or have
 * gigabytes to count, while the first needed another millisecond; and programs wait for a frozen shard.
 *
 * Of a hold one replica is asked first, the witness. The questions to the others are spare: they rest until he is late or
 * has answered, and are then either asked, or turned into the word to forget the hold. */
#include "shardkv/service/checksum/comparison.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define AGAIN_MIN_NS NS_PER_MS /* twice as long each time */
#define AGAIN_MAX_NS (100 * NS_PER_MS)
/* With a witness: so long beyond twice what he has lately needed, and well within the time that readers wait. */
#define PATIENCE_MIN_NS NS_PER_S
#define PATIENCE_MAX_NS (10 * NS_PER_S)

enum {
    WITNESS_FADES_BY = 8, /* what he needed at most, with each comparison */
    REMINDERS_MAX = 50,   /* some seconds */
};

struct peer_channel {
    char address[RAFT_ADDRESS_BYTES_MAX]; /* "": free */
    struct rpc_channel *channel;
};

struct comparer {
    struct comparer_options options;
    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t ended;
    uint32_t under_way; /* comparisons that are not freed */
    struct peer_channel channels[RAFT_MEMBERS_MAX];
    uint32_t next_channel;    /* the place that is given up next */
    struct question *resting; /* to be asked again */
    struct rpc_timer *timer;  /* for the first of them; NULL: nobody has rested yet */
    bool stopped;
    uint64_t witness_id; /* who confirmed the last hold; 0: nobody */
    uint64_t witness_ns;
};

struct comparison {
    struct comparer *comparer;
    comparison_judge_fn judge;
    comparison_done_fn done;
    void *context;
    struct compared_rows rows;
    uint64_t begun_ns;
    uint64_t deadline_ns;
    uint32_t witness;      /* the place of the one who is asked first; 0: all are */
    pthread_mutex_t mutex; /* guards the rest */
    struct group_sums group;
    uint32_t left; /* who may still add */
    bool decided;
    bool confirmed; /* and another replica has the same as this one */
};

struct question { /* to one replica */
    struct comparison *comparison;
    uint32_t replica; /* its place in the group */
    char address[RAFT_ADDRESS_BYTES_MAX];
    uint64_t rest_ns; /* before it is asked the next time */
    uint64_t again_ns;
    uint32_t reminders;    /* to forget the hold */
    bool spare;            /* it was not asked yet, and is not if the witness confirms */
    struct question *next; /* that rests */
};

/* ---- judging ---------------------------------------------------------------------------------- */

static bool has_sums(const struct replica_sums *replica)
{
    return replica->answered && replica->error == 0;
}

bool group_sums_majority(const struct group_sums *group, struct kv_sums *out)
{
    for (uint32_t i = 0; i < group->count; i++) {
        uint32_t votes = 0;
        for (uint32_t j = 0; j < group->count && has_sums(&group->replicas[i]); j++) {
            const struct replica_sums *other = &group->replicas[j];
            votes += other->voter && has_sums(other) &&
                     kv_sums_equal(&other->sums, &group->replicas[i].sums);
        }
        if (votes > group->voter_count / 2) {
            *out = group->replicas[i].sums;
            return true;
        }
    }
    return false;
}

bool group_sums_complete(const struct group_sums *group)
{
    for (uint32_t i = 0; i < group->count; i++) {
        if (!group->replicas[i].answered) {
            return false;
        }
    }
    return true;
}

bool group_sums_most_samples_are(const struct group_sums *group, enum key_sample_state state)
{
    uint32_t votes = 0;
    for (uint32_t i = 0; i < group->count; i++) {
        const struct replica_sums *replica = &group->replicas[i];
        votes += replica->voter && has_sums(replica) && replica->sample.state == state;
    }
    return votes > group->voter_count / 2;
}

bool group_sums_sample_mismatch(const struct group_sums *group)
{
    const struct replica_sums *own = &group->replicas[0];
    if (group_sums_judge(group) != SUMS_CONFIRMED) {
        return group_sums_most_samples_are(group, KEY_SAMPLE_MISMATCH);
    }
    for (uint32_t i = 1; i < group->count; i++) {
        const struct replica_sums *other = &group->replicas[i];
        if (has_sums(other) && kv_sums_equal(&other->sums, &own->sums) &&
            other->sample.state == KEY_SAMPLE_TRACKED) {
            return false; /* the rows are right; at most this replica's sample is not */
        }
    }
    return own->sample.state == KEY_SAMPLE_MISMATCH;
}

bool group_sums_agreed_sample(const struct group_sums *group, struct key_sample *out)
{
    for (uint32_t i = 0; i < group->count; i++) {
        const struct replica_sums *first = &group->replicas[i];
        for (uint32_t j = i + 1; j < group->count && has_sums(first); j++) {
            const struct replica_sums *second = &group->replicas[j];
            if (has_sums(second) && sample_sums_equal(first->sample.sums, second->sample.sums)) {
                *out = first->sample;
                return true;
            }
        }
    }
    *out = group->replicas[0].sample;
    return false;
}

/* The place of one who has the same as the first; 0: there is none. */
static uint32_t find_confirming(const struct group_sums *group)
{
    const struct replica_sums *own = &group->replicas[0];
    for (uint32_t i = 1; i < group->count && has_sums(own); i++) {
        if (has_sums(&group->replicas[i]) && kv_sums_equal(&group->replicas[i].sums, &own->sums)) {
            return i;
        }
    }
    return 0;
}

enum sums_verdict group_sums_judge(const struct group_sums *group)
{
    const struct replica_sums *own = &group->replicas[0];
    if (MUTANT(source_not_verified) && own->answered) {
        return SUMS_CONFIRMED;
    }
    if (!has_sums(own)) {
        return own->answered ? SUMS_OPEN : SUMS_WAIT;
    }
    struct kv_sums majority;
    /* A majority that has lost rows refutes nobody: this replica may have the only full copy. */
    if (group_sums_majority(group, &majority) &&
        (kv_sums_equal(&majority, &own->sums) ||
         !group_sums_most_samples_are(group, KEY_SAMPLE_MISMATCH))) {
        return kv_sums_equal(&majority, &own->sums) ? SUMS_CONFIRMED : SUMS_REFUTED;
    }
    if (find_confirming(group) != 0) {
        return SUMS_CONFIRMED;
    }
    return group_sums_complete(group) ? SUMS_OPEN : SUMS_WAIT;
}

bool group_sums_lost(const struct group_sums *group)
{
    bool lost = false;
    for (uint32_t i = 1; i < group->count; i++) {
        const struct replica_sums *other = &group->replicas[i];
        if (!other->answered || other->error == ERR_BUSY || other->error == ERR_CONFIG_BEHIND) {
            return false;
        }
        lost = lost || other->error == ERR_NOT_FOUND;
    }
    return lost;
}

void group_sums_describe(const struct group_sums *group, char *out, size_t size)
{
    size_t used = 0;
    out[0] = '\0';
    for (uint32_t i = 1; i < group->count && used < size; i++) {
        const struct replica_sums *other = &group->replicas[i];
        const char *what = !other->answered    ? "has not answered"
                           : other->error != 0 ? err_text(other->error)
                                               : "has different rows";
        int more = snprintf(out + used, size - used, "%sreplica %" PRIu64 ": %s",
                            used == 0 ? "" : "; ", other->id, what);
        used += more < 0 ? 0 : (size_t)more;
    }
}

/* ---- one comparison ---------------------------------------------------------------------------- */

static void comparison_free(struct comparison *comparison)
{
    struct comparer *comparer = comparison->comparer;
    pthread_mutex_destroy(&comparison->mutex);
    free(comparison);
    pthread_mutex_lock(&comparer->mutex);
    comparer->under_way--;
    pthread_cond_broadcast(&comparer->ended);
    pthread_mutex_unlock(&comparer->mutex);
}

static void set_timer(struct comparer *comparer);

/* Its spare questions have waited enough. */
static void wake_spares(const struct comparison *comparison)
{
    struct comparer *comparer = comparison->comparer;
    pthread_mutex_lock(&comparer->mutex);
    for (struct question *at = comparer->resting; at != NULL; at = at->next) {
        at->again_ns =
            at->spare && at->comparison == comparison ? comparison->begun_ns : at->again_ns;
    }
    set_timer(comparer);
    pthread_mutex_unlock(&comparer->mutex);
}

static void note_witness(const struct comparison *comparison, uint32_t place, uint64_t id)
{
    struct comparer *comparer = comparison->comparer;
    /* One who was asked late would have needed less. */
    bool asked_first = comparison->witness == 0 || comparison->witness == place;
    uint64_t took_ns =
        asked_first ? clock_now_ns(comparer->options.clock) - comparison->begun_ns : 0;
    pthread_mutex_lock(&comparer->mutex);
    uint64_t faded_ns = comparer->witness_ns - comparer->witness_ns / WITNESS_FADES_BY;
    comparer->witness_id = id;
    comparer->witness_ns = took_ns > faded_ns ? took_ns : faded_ns;
    pthread_mutex_unlock(&comparer->mutex);
}

static void set_sample(struct comparison *comparison, uint32_t replica, struct key_sample sample)
{
    pthread_mutex_lock(&comparison->mutex);
    comparison->group.replicas[replica].sample = sample;
    pthread_mutex_unlock(&comparison->mutex);
}

/* In the place of what that replica said before. True: it is decided, by this or earlier. */
static bool add(struct comparison *comparison, uint32_t replica, int error,
                const struct kv_sums *sums)
{
    struct group_sums group;
    pthread_mutex_lock(&comparison->mutex);
    struct replica_sums *place = &comparison->group.replicas[replica];
    ASSERT(!has_sums(place));
    place->answered = true;
    place->error = error;
    place->sums = error == 0 ? *sums : (struct kv_sums){0};
    bool own_failed = comparison->group.replicas[0].error != 0;
    bool tells = !comparison->decided && comparison->group.replicas[0].answered &&
                 (own_failed || comparison->judge(&comparison->group) ||
                  group_sums_complete(&comparison->group));
    bool decided = comparison->decided || tells;
    comparison->decided = decided;
    group = comparison->group;
    uint32_t confirming = tells ? find_confirming(&group) : 0;
    comparison->confirmed = comparison->confirmed || confirming != 0;
    pthread_mutex_unlock(&comparison->mutex);
    if (confirming != 0 && comparison->rows.held) {
        note_witness(comparison, confirming, group.replicas[confirming].id);
    }
    const struct replica_sums *witness = &group.replicas[comparison->witness];
    bool in_vain = witness->answered && (witness->error != 0 || group.replicas[0].answered);
    if (comparison->witness != 0 && (decided || in_vain)) {
        wake_spares(comparison);
    }
    if (tells) {
        comparison->done(comparison->context, &group);
    }
    return decided;
}

static bool is_decided(struct comparison *comparison, bool *confirmed)
{
    pthread_mutex_lock(&comparison->mutex);
    bool decided = comparison->decided;
    *confirmed = comparison->confirmed;
    pthread_mutex_unlock(&comparison->mutex);
    return decided;
}

/* The caller adds nothing more. */
static void leave(struct comparison *comparison)
{
    pthread_mutex_lock(&comparison->mutex);
    comparison->left--;
    bool last = comparison->left == 0;
    pthread_mutex_unlock(&comparison->mutex);
    if (last) {
        comparison_free(comparison);
    }
}

/* ---- questions -------------------------------------------------------------------------------- */

static void question_end(struct question *question)
{
    leave(question->comparison);
    free(question);
}

static void ask_again(void *context);

/* With the mutex held. */
static void set_timer(struct comparer *comparer)
{
    if (comparer->resting == NULL) {
        return;
    }
    if (comparer->timer == NULL) {
        comparer->timer = rpc_timer_create(comparer->options.rpc, ask_again, comparer);
    }
    uint64_t first_ns = UINT64_MAX;
    for (const struct question *at = comparer->resting; at != NULL; at = at->next) {
        first_ns = at->again_ns < first_ns ? at->again_ns : first_ns;
    }
    rpc_timer_set(comparer->timer, first_ns);
}

/* False: it is too late for that. takes `question` otherwise */
static bool let_rest(struct question *question, uint64_t rest_ns)
{
    struct comparer *comparer = question->comparison->comparer;
    question->again_ns = clock_now_ns(comparer->options.clock) + rest_ns;
    pthread_mutex_lock(&comparer->mutex);
    bool rests = !comparer->stopped && question->again_ns < question->comparison->deadline_ns;
    if (rests) {
        question->next = comparer->resting;
        comparer->resting = question;
        set_timer(comparer);
    }
    pthread_mutex_unlock(&comparer->mutex);
    return rests;
}

/* takes `question` */
static void ask_later(struct question *question)
{
    uint64_t rest_ns = question->rest_ns;
    question->rest_ns = backoff_delay(rest_ns, AGAIN_MAX_NS, 1);
    if (!let_rest(question, rest_ns)) {
        question_end(question);
    }
}

/* Who is far behind, or does not answer, lets go of the hold when nobody has used it for long. */
static void forgotten(void *context, const struct rpc_result *result)
{
    struct question *question = context;
    struct msg_peer_move_response response;
    bool behind = result->error == 0 &&
                  msg_peer_move_response_decode(result->reply, &response) == 0 &&
                  response.error == ERR_CONFIG_BEHIND;
    if (behind && ++question->reminders < REMINDERS_MAX) {
        ask_later(question);
    } else {
        question_end(question);
    }
}

static void answered(void *context, const struct rpc_result *result)
{
    struct question *question = context;
    struct msg_peer_move_response response;
    struct kv_sums sums = {0};
    /* Cancelled by us: he may have other rows, so this is not the silence of somebody who is gone. */
    int error = result->error == ERR_CANCELED ? ERR_BUSY : result->error;
    error = error != 0 ? error : msg_peer_move_response_decode(result->reply, &response);
    error = error != 0 ? error : response.error;
    if (error == 0) {
        sums = (struct kv_sums){response.rows, response.bytes, response.checksum};
        set_sample(question->comparison, question->replica, response.sample);
    }
    if (error == ERR_TIMEOUT && question->again_ns != 0) { /* he is there, and needs longer */
        error = ERR_BUSY;
    }
    bool decided = add(question->comparison, question->replica, error, &sums);
    bool is_wanted = !decided || question->comparison->rows.held; /* to count, or to forget */
    if (is_wanted && (error == ERR_BUSY || error == ERR_CONFIG_BEHIND)) {
        ask_later(question);
    } else {
        question_end(question);
    }
}

/* The channel to an address, kept from one comparison to the next. With the mutex held. */
static struct rpc_channel *channel_to(struct comparer *comparer, const char *address)
{
    if (comparer->stopped) {
        return NULL;
    }
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        if (comparer->channels[i].channel != NULL &&
            strcmp(comparer->channels[i].address, address) == 0) {
            return comparer->channels[i].channel;
        }
    }
    struct peer_channel *place = &comparer->channels[comparer->next_channel];
    comparer->next_channel = (comparer->next_channel + 1) % RAFT_MEMBERS_MAX;
    if (place->channel != NULL) {
        rpc_channel_destroy(place->channel);
        place->channel = NULL;
    }
    if (rpc_channel_create(comparer->options.rpc, address, &place->channel) != 0) {
        place->channel = NULL;
    }
    snprintf(place->address, sizeof(place->address), "%s", address);
    return place->channel;
}

/* takes `question` */
static void ask(struct question *question, bool forget)
{
    if (question->spare) {
        question->spare = false;
        question->again_ns = 0; /* this is the first time */
    }
    struct comparison *comparison = question->comparison;
    struct comparer *comparer = comparison->comparer;
    const struct compared_rows *rows = &comparison->rows;
    struct buf request = {0};
    msg_peer_move_request_encode(
        &(struct msg_peer_move_request){
            .cluster_id = comparer->options.cluster_id,
            .shard = rows->shard,
            .config_number = rows->config_number,
            .from_group = comparer->options.group_id,
            .to_group = rows->to_group,
            .mark_index = rows->mark_index,
            .forget = forget,
            .hurry = rows->hurry,
        },
        &request);
    pthread_mutex_lock(&comparer->mutex);
    struct rpc_channel *channel = channel_to(comparer, question->address);
    int error = comparer->stopped ? ERR_BUSY
                : channel == NULL ? ERR_INVALID
                                  : rpc_call_start(channel, METHOD_SHARD_MOVE_COUNT, &request,
                                                   comparison->deadline_ns,
                                                   forget ? forgotten : answered, question, NULL);
    pthread_mutex_unlock(&comparer->mutex);
    if (error != 0) {
        buf_deinit(&request);
        (void)add(comparison, question->replica, error, NULL);
        question_end(question);
    }
}

/* One that has rested until `now_ns`; NULL: there is none. gives */
static struct question *take_rested(struct comparer *comparer, uint64_t now_ns)
{
    pthread_mutex_lock(&comparer->mutex);
    struct question **at = &comparer->resting;
    while (*at != NULL && (*at)->again_ns > now_ns) {
        at = &(*at)->next;
    }
    struct question *question = *at;
    if (question != NULL) {
        *at = question->next;
    } else {
        set_timer(comparer);
    }
    pthread_mutex_unlock(&comparer->mutex);
    return question;
}

static void ask_again(void *context)
{
    struct comparer *comparer = context;
    uint64_t now_ns = clock_now_ns(comparer->options.clock);
    struct question *question;
    while ((question = take_rested(comparer, now_ns)) != NULL) {
        bool confirmed;
        if (!is_decided(question->comparison, &confirmed)) {
            ask(question, false);
        } else if (confirmed && question->comparison->rows.held) {
            ask(question, true);
        } else {
            question_end(question);
        }
    }
}

/* ---- from its beginning to its end ------------------------------------------------------------ */

/* The witness last, so that his answer finds the others resting. Nobody decides it before the caller's own sums are
 * in, so the comparison is there until then. */
static void ask_all(struct comparison *comparison, const char *const *addresses,
                    uint64_t patience_ns)
{
    uint32_t others = comparison->group.count - 1;
    for (uint32_t turn = 0; turn < others; turn++) {
        uint32_t place = 1 + (comparison->witness + turn) % others;
        struct question *question = mem_alloc(sizeof(*question));
        *question =
            (struct question){.comparison = comparison,
                              .replica = place,
                              .rest_ns = AGAIN_MIN_NS,
                              .spare = comparison->witness != 0 && place != comparison->witness};
        snprintf(question->address, sizeof(question->address), "%s", addresses[place]);
        if (!question->spare || !let_rest(question, patience_ns)) {
            ask(question, false);
        }
    }
}

struct comparison *comparison_begin(struct comparer *comparer, const struct compared_rows *rows,
                                    uint64_t timeout_ns, comparison_judge_fn judge,
                                    comparison_done_fn done, void *context)
{
    struct comparison *comparison = mem_calloc(1, sizeof(*comparison));
    uint64_t now_ns = clock_now_ns(comparer->options.clock);
    *comparison = (struct comparison){.comparer = comparer,
                                      .judge = judge,
                                      .done = done,
                                      .context = context,
                                      .rows = *rows,
                                      .begun_ns = now_ns,
                                      .deadline_ns = now_ns + timeout_ns};
    pthread_mutex_init(&comparison->mutex, NULL);
    struct node_status *status = mem_alloc(sizeof(*status));
    node_status(comparer->options.node, status);
    const struct raft_membership *members = &status->raft.membership;
    struct group_sums *group = &comparison->group;
    const char *addresses[RAFT_MEMBERS_MAX] = {NULL};
    group->replicas[0] = (struct replica_sums){.id = status->raft.id};
    group->count = 1;
    for (uint32_t i = 0; i < members->count; i++) {
        const struct raft_member *member = &members->members[i];
        bool voter = member->role == RAFT_VOTER;
        group->voter_count += voter;
        if (member->id == status->raft.id) {
            group->replicas[0].voter = voter;
        } else if (group->count < RAFT_MEMBERS_MAX) {
            addresses[group->count] = member->address;
            group->replicas[group->count++] =
                (struct replica_sums){.id = member->id, .voter = voter};
        }
    }
    pthread_mutex_lock(&comparer->mutex);
    comparer->under_way++;
    for (uint32_t i = 1; i < group->count && rows->held; i++) {
        comparison->witness =
            group->replicas[i].id == comparer->witness_id ? i : comparison->witness;
    }
    uint64_t patience_ns = PATIENCE_MIN_NS + 2 * comparer->witness_ns;
    pthread_mutex_unlock(&comparer->mutex);
    comparison->left = group->count;
    ask_all(comparison, addresses, patience_ns < PATIENCE_MAX_NS ? patience_ns : PATIENCE_MAX_NS);
    free(status);
    return comparison;
}

void comparison_set_own_sample(struct comparison *comparison, struct key_sample sample)
{
    set_sample(comparison, 0, sample);
}

void comparison_add_own(struct comparison *comparison, int error, const struct kv_sums *sums)
{
    (void)add(comparison, 0, error, sums);
    leave(comparison);
}

/* ---- the comparer ------------------------------------------------------------------------------ */

struct comparer *comparer_create(const struct comparer_options *options)
{
    struct comparer *comparer = mem_calloc(1, sizeof(*comparer));
    comparer->options = *options;
    pthread_mutex_init(&comparer->mutex, NULL);
    pthread_cond_init(&comparer->ended, NULL);
    return comparer;
}

void comparer_stop(struct comparer *comparer)
{
    pthread_mutex_lock(&comparer->mutex);
    comparer->stopped = true;
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        if (comparer->channels[i].channel != NULL) {
            rpc_channel_destroy(comparer->channels[i].channel); /* cancels what is out */
            comparer->channels[i].channel = NULL;
        }
    }
    pthread_mutex_unlock(&comparer->mutex);
    struct question *question;
    while ((question = take_rested(comparer, UINT64_MAX)) != NULL) {
        if (question->spare) { /* or it would never be complete */
            (void)add(question->comparison, question->replica, ERR_BUSY, NULL);
        }
        question_end(question);
    }
}

void comparer_destroy(struct comparer *comparer)
{
    if (comparer == NULL) {
        return;
    }
    comparer_stop(comparer);
    pthread_mutex_lock(&comparer->mutex);
    while (comparer->under_way > 0) {
        pthread_cond_wait(&comparer->ended, &comparer->mutex);
    }
    pthread_mutex_unlock(&comparer->mutex);
    if (comparer->timer != NULL) {
        rpc_timer_destroy(comparer->timer);
    }
    pthread_cond_destroy(&comparer->ended);
    pthread_mutex_destroy(&comparer->mutex);
    free(comparer);
}
