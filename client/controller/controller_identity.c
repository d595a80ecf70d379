/* Which cluster the controllers at the given addresses belong to.
 *
 * A cluster is confirmed when at least half of the given addresses report it or are in its
 * controllers' member lists or --peers. Until then, each attempt of a call is a probe
 * (Admin.Status) and the request stays unsent. A list of mostly obsolete addresses looks the same
 * as a foreign controller among ours that are down, and such a list must keep working. So after a
 * grace period, a cluster is also confirmed if no other one answers. That period is 15 seconds for
 * a server, and for a client a quarter of its timeout if that is less. On a tie, a client fails to open.
 *
 * A client adopts the confirmed identity, and names the instance in every request,
 * so a foreign controller at one address refuses the request. Controllers that were re-created
 * after a disaster refuse it too. The client therefore forgets the instance ID when the known
 * controllers appear to be gone, and the config watch learns the new one. The router then decides
 * whether the new controllers manage the same cluster (router_identity.c).
 *
 * Thread: any. controller__ functions run with client->mutex held. */
#include "client/controller/controller_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LOOK_AGAIN_NS (5 * NS_PER_S)
#define GRACE_MAX_NS  (15 * NS_PER_S)

/* ---- keeping an identity ---- */

void controller__note_own(struct controller_client *client)
{
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        client->endpoints[i].state = ENDPOINT_UNKNOWN;
    }
}

void controller__set_instance(struct controller_client *client, uint64_t instance_id)
{
    client->unconfirmed = client->unconfirmed && instance_id == 0;
    if (instance_id == client->unreachable_id) {
        client->unreachable_id = 0;
    }
    if (client->instance_id != instance_id) {
        client->instance_id = instance_id;
        controller__note_own(client);
    }
}

bool controller__look_again(struct controller_client *client)
{
    if (client->unreachable_id == 0 || clock_now_ns(client->clock) < client->look_again_ns) {
        return false;
    }
    controller__set_instance(client, client->unreachable_id);
    return true;
}

void controller_client_expect(struct controller_client *client, uint64_t instance_id)
{
    pthread_mutex_lock(&client->mutex);
    controller__set_instance(client, instance_id);
    pthread_mutex_unlock(&client->mutex);
}

void controller_client_expect_group(struct controller_client *client, uint64_t instance_id)
{
    pthread_mutex_lock(&client->mutex);
    client->is_group = true;
    controller__set_instance(client, instance_id);
    pthread_mutex_unlock(&client->mutex);
}

static uint32_t count_given(const struct controller_client *client, enum endpoint_state state)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < client->given_count; i++) {
        count += client->endpoints[i].state == state;
    }
    return count;
}

bool controller__note_foreign(struct controller_client *client, uint32_t endpoint,
                              uint64_t instance_id)
{
    if (client->is_group || instance_id != client->instance_id) {
        return false;
    }
    client->endpoints[endpoint].state = ENDPOINT_FOREIGN;
    uint32_t foreign = count_given(client, ENDPOINT_FOREIGN);
    bool majority = foreign > client->given_count / 2;
    if (instance_id == 0) {
        return majority;
    }
    /* New controllers may be fewer than the old ones. Only a client that watches configs may try
     * them, because the consumers of its configs check that these fit. They may also be foreign
     * ones, so the watch keeps looking for the old ones. */
    bool none_left = foreign + count_given(client, ENDPOINT_DOWN) == client->given_count;
    if (majority || (none_left && client->watch.state != WATCH_OFF)) {
        controller__set_instance(client, 0);
        if (!majority && client->unreachable_id == 0) {
            client->unreachable_id = instance_id;
            client->look_again_ns = clock_now_ns(client->clock) + LOOK_AGAIN_NS;
        }
    }
    return false;
}

/* ---- confirming one ---- */

static_assert(CONTROLLER_ADDRESSES_MAX <= 32, "controller_report.members has a bit for each");

/* With one or two addresses, any answer comes from half of them. */
static bool needs_confirmation(const struct controller_client *client)
{
    return client->given_count > 2 && client->instance_id == 0 && client->confirmed.cluster_id == 0;
}

void controller_client_confirm_first(struct controller_client *client)
{
    pthread_mutex_lock(&client->mutex);
    client->unconfirmed = needs_confirmation(client);
    client->grace_ns = GRACE_MAX_NS;
    pthread_mutex_unlock(&client->mutex);
}

void controller__encode_probe(const struct controller_client *client, struct buf *out)
{
    const struct msg_status_request status = {.cluster_id = client->cluster_id,
                                              .without_sizes = true};
    msg_status_request_encode(&status, out);
}

/* Whether the address is a member's, or was one when the controller's --peers was written. */
static bool lists_address(const struct msg_status_response *status, const char *address)
{
    for (uint32_t i = 0; i < status->member_count; i++) {
        if (strcmp(status->members[i].address, address) == 0) {
            return true;
        }
    }
    for (const char *at = status->peers; *at != '\0'; at += *at == ',') {
        size_t size = strcspn(at, ",");
        if (size == strlen(address) && memcmp(at, address, size) == 0) {
            return true;
        }
        at += size;
    }
    return false;
}

/* Needs no mutex: the given addresses never change. */
static struct controller_report report_of(const struct controller_client *client,
                                          const struct msg_status_response *status)
{
    struct controller_report report = {0};
    if (status->foundation == 0 && status->commit == 0) {
        return report;
    }
    report.identity = (struct cluster_identity){status->cluster_id, status->foundation};
    for (uint32_t i = 0; i < client->given_count; i++) {
        if (lists_address(status, client->endpoints[i].address)) {
            report.members |= 1u << i;
        }
    }
    return report;
}

static bool same_identity(struct cluster_identity a, struct cluster_identity b)
{
    return a.cluster_id == b.cluster_id && a.instance_id == b.instance_id;
}

enum support { SUPPORT_NONE, SUPPORT_UNOPPOSED_MINORITY, SUPPORT_MAJORITY };

/* What the reports say about the cluster of the controller at `endpoint`. */
static enum support support_of(const struct controller_client *client, uint32_t endpoint)
{
    struct cluster_identity candidate = client->endpoints[endpoint].report.identity;
    uint32_t own = 0;
    uint32_t others = 0;
    for (uint32_t i = 0; i < client->given_count; i++) {
        const struct controller_report *report = &client->endpoints[i].report;
        if (same_identity(report->identity, candidate)) {
            own |= report->members | 1u << i;
        } else if (report->identity.cluster_id != 0) {
            others |= 1u << i;
        }
    }
    uint32_t twice = 2 * (uint32_t)__builtin_popcount(own & ~others);
    if (candidate.cluster_id == 0 ||
        (client->cluster_id != 0 && client->cluster_id != candidate.cluster_id)) {
        return SUPPORT_NONE;
    }
    if (twice > client->given_count || (twice == client->given_count && others == 0)) {
        return SUPPORT_MAJORITY;
    }
    return others == 0 ? SUPPORT_UNOPPOSED_MINORITY : SUPPORT_NONE;
}

static bool is_confirmed(struct controller_client *client, uint32_t endpoint)
{
    enum support support = support_of(client, endpoint);
    if (support != SUPPORT_UNOPPOSED_MINORITY) {
        return support == SUPPORT_MAJORITY;
    }
    uint64_t now_ns = clock_now_ns(client->clock);
    if (client->grace_end_ns == 0) {
        client->grace_end_ns = now_ns + client->grace_ns;
    }
    if (now_ns >= client->grace_end_ns && client->watch.warns) {
        log_event(LOG_WARN, "controllers.minority",
                  "address=%s text=\"following this controller, although most of the given "
                  "addresses are not its members; correct --controllers\"",
                  client->endpoints[endpoint].address);
    }
    return now_ns >= client->grace_end_ns;
}

static bool try_confirm(struct controller_client *client, uint32_t endpoint)
{
    if (!is_confirmed(client, endpoint)) {
        return false;
    }
    client->confirmed = client->endpoints[endpoint].report.identity;
    client->unconfirmed = false;
    client->cluster_id = client->confirmed.cluster_id;
    controller__set_instance(client, client->confirmed.instance_id);
    if (!same_identity(client->endpoints[client->target].report.identity, client->confirmed)) {
        client->target = endpoint;
    }
    return true;
}

int controller__note_probe(struct controller_call *call, struct bytes reply)
{
    struct controller_client *client = call->client;
    struct controller_endpoint *endpoint = &client->endpoints[call->endpoint];
    if (!client->unconfirmed) {
        return 0;
    }
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    int error = ERR_PROTOCOL;
    endpoint->report = (struct controller_report){0};
    if (msg_status_response_decode(reply, status) == 0) {
        error = status->header.error;
        error = error == 0 && status->group_id != 0 ? ERR_UNSUPPORTED : error;
        if (error == 0) {
            endpoint->report = report_of(client, status);
            error = try_confirm(client, call->endpoint) ? 0 : ERR_NOT_LEADER;
        }
        msg_status_response_deinit(status);
    }
    free(status);
    (void)snprintf(call->text, sizeof(call->text), "%s: %s", endpoint->address, err_text(error));
    return error;
}

bool controller__explain_unconfirmed(struct controller_call *call)
{
    const struct controller_client *client = call->client;
    for (uint32_t i = 0; i < client->given_count && client->unconfirmed; i++) {
        if (client->endpoints[i].report.identity.cluster_id != 0) {
            (void)snprintf(call->text, sizeof(call->text),
                           "%.60s may belong to another cluster: most of the given controller "
                           "addresses are not its members; start the other controllers, or "
                           "correct the list",
                           client->endpoints[i].address);
            return true;
        }
    }
    return false;
}

/* ---- adopting one ---- */

struct survey;

struct vote {
    struct survey *survey;
    struct rpc_request *request;      /* NULL: it could not be started */
    struct cluster_identity identity; /* cluster_id 0: no usable answer */
    struct controller_report report;
    bool is_too_old;
};

struct survey {
    const struct controller_client *client;
    pthread_mutex_t mutex; /* guards the fields below */
    pthread_cond_t changed;
    uint32_t pending;
    uint32_t count;
    uint32_t refusal_count; /* of servers whose cluster has another name */
    struct vote votes[CONTROLLER_ADDRESSES_MAX];
};

/* Nodes report no feature level, so this compares the release. */
static bool is_too_old(const char *release)
{
    return strncmp(release, "0.", 2) == 0 && release[2] >= '0' && release[2] <= '3' &&
           release[3] == '.';
}

static void vote_done(void *context, const struct rpc_result *result)
{
    struct vote *vote = context;
    struct survey *survey = vote->survey;
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    bool decoded = result->error == 0 && msg_status_response_decode(result->reply, status) == 0;
    pthread_mutex_lock(&survey->mutex);
    if (decoded && status->header.error == 0 && status->group_id == 0) {
        vote->identity = (struct cluster_identity){status->cluster_id, status->foundation};
        vote->report = report_of(survey->client, status);
        vote->is_too_old = is_too_old(status->version);
    }
    survey->refusal_count += decoded && status->header.error == ERR_WRONG_CLUSTER;
    survey->pending--;
    pthread_cond_signal(&survey->changed);
    pthread_mutex_unlock(&survey->mutex);
    if (decoded) {
        msg_status_response_deinit(status);
    }
    free(status);
}

/* A controller with an empty disk has no instance ID yet, and supports any of its cluster's. */
static bool supports(struct cluster_identity vote, struct cluster_identity candidate)
{
    return vote.cluster_id == candidate.cluster_id &&
           (vote.instance_id == 0 || vote.instance_id == candidate.instance_id);
}

struct tally {
    uint32_t votes; /* of the winner; 0: there is none */
    uint32_t winner;
    uint32_t rival; /* an address with another identity and as many votes; else `winner` */
};

static struct tally count_votes(const struct survey *survey)
{
    struct tally tally = {0};
    for (uint32_t i = 0; i < survey->count; i++) {
        struct cluster_identity candidate = survey->votes[i].identity;
        uint32_t votes = 0;
        for (uint32_t k = 0; k < survey->count && candidate.cluster_id != 0; k++) {
            votes += supports(survey->votes[k].identity, candidate);
        }
        if (votes > tally.votes) {
            tally = (struct tally){.votes = votes, .winner = i, .rival = i};
        } else if (votes > 0 && votes == tally.votes &&
                   !supports(candidate, survey->votes[tally.winner].identity)) {
            tally.rival = i;
        }
    }
    return tally;
}

static void start_votes(struct controller_client *client, struct survey *survey,
                        uint64_t deadline_ns)
{
    pthread_mutex_lock(&client->mutex);
    survey->count = client->given_count;
    for (uint32_t i = 0; i < survey->count; i++) {
        struct vote *vote = &survey->votes[i];
        struct rpc_channel *channel;
        struct buf request = {0};
        vote->survey = survey;
        controller__encode_probe(client, &request);
        if (controller__channel(client, i, &channel) == 0 &&
            rpc_call_start(channel, METHOD_ADMIN_STATUS, &request, deadline_ns, vote_done, vote,
                           &vote->request) == 0) {
            survey->pending++;
        } else {
            vote->request = NULL;
        }
        buf_deinit(&request);
    }
    pthread_mutex_unlock(&client->mutex);
}

/* Ends: every call has a deadline. No callback is left when it returns. */
static void run_survey(struct controller_client *client, struct survey *survey,
                       uint64_t deadline_ns)
{
    ASSERT(pthread_mutex_init(&survey->mutex, NULL) == 0);
    ASSERT(pthread_cond_init(&survey->changed, NULL) == 0);
    pthread_mutex_lock(&survey->mutex);
    start_votes(client, survey, deadline_ns);
    while (survey->pending > 0 && count_votes(survey).votes <= survey->count / 2) {
        pthread_cond_wait(&survey->changed, &survey->mutex);
    }
    for (uint32_t i = 0; i < survey->count; i++) {
        if (survey->votes[i].request != NULL) {
            rpc_request_cancel(survey->votes[i].request);
            rpc_request_unref(survey->votes[i].request);
        }
    }
    while (survey->pending > 0) {
        pthread_cond_wait(&survey->changed, &survey->mutex);
    }
    pthread_mutex_unlock(&survey->mutex);
    pthread_cond_destroy(&survey->changed);
    pthread_mutex_destroy(&survey->mutex);
}

/* Mutex held. True: a cluster is confirmed, now or from before. */
static bool confirm_by_survey(struct controller_client *client, const struct survey *survey)
{
    if (client->confirmed.cluster_id != 0) {
        return true;
    }
    for (uint32_t i = 0; i < survey->count; i++) {
        client->endpoints[i].report = survey->votes[i].report;
    }
    for (uint32_t i = 0; i < survey->count; i++) {
        if (try_confirm(client, i)) {
            return true;
        }
    }
    client->unconfirmed = needs_confirmation(client);
    return false;
}

/* Only an address of the chosen cluster counts, because a foreign one is ignored. */
static int refuse_old_release(const struct survey *survey, struct cluster_identity chosen,
                              char *why, size_t why_size)
{
    for (uint32_t i = 0; i < survey->count && chosen.cluster_id != 0; i++) {
        if (survey->votes[i].is_too_old && supports(survey->votes[i].identity, chosen)) {
            (void)snprintf(why, why_size,
                           "%.60s runs shardkv 0.3.0 or earlier, which this client does not "
                           "support; upgrade the servers, or use a client of their release",
                           survey->client->endpoints[i].address);
            return ERR_UNSUPPORTED;
        }
    }
    return 0;
}

int controller_client_identify(struct controller_client *client, uint64_t deadline_ns,
                               struct cluster_identity *out, char *why, size_t why_size)
{
    uint64_t now_ns = clock_now_ns(client->clock);
    uint64_t span_ns = deadline_ns > now_ns ? (deadline_ns - now_ns) / 4 : 0;
    struct survey survey = {.client = client};
    run_survey(client, &survey,
               now_ns + (span_ns < CONTROLLER_ATTEMPT_NS ? span_ns : CONTROLLER_ATTEMPT_NS));

    struct tally tally = count_votes(&survey);
    int error = tally.rival != tally.winner ? ERR_WRONG_CLUSTER : 0;
    pthread_mutex_lock(&client->mutex);
    client->grace_ns = span_ns < GRACE_MAX_NS ? span_ns : GRACE_MAX_NS;
    if (survey.count > 2 && confirm_by_survey(client, &survey)) {
        *out = client->confirmed;
        error = 0;
    } else if (error != 0) {
        (void)snprintf(why, why_size,
                       "%.60s and %.60s are controllers of different clusters; remove the wrong "
                       "address from the list",
                       client->endpoints[tally.winner].address,
                       client->endpoints[tally.rival].address);
    } else if (tally.votes == 0 && survey.refusal_count > survey.count / 2) {
        /* A node redirects other calls without a check, which would hide the cause. */
        (void)snprintf(why, why_size, "the servers at %.120s belong to another cluster: %s",
                       client->addresses, err_text(ERR_WRONG_CLUSTER));
        error = ERR_WRONG_CLUSTER;
    } else if (survey.count <= 2 && tally.votes > 0) {
        *out = survey.votes[tally.winner].identity;
        client->cluster_id = out->cluster_id;
        controller__set_instance(client, out->instance_id);
        if (!supports(survey.votes[client->target % survey.count].identity, *out)) {
            client->target = tally.winner;
        }
    }
    error = error != 0 ? error : refuse_old_release(&survey, *out, why, why_size);
    pthread_mutex_unlock(&client->mutex);
    return error;
}
