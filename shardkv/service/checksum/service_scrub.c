/* Admin.Scrub, which begins a comparison of the replicas; the scrubber (scrubber.c) carries it out.
 * Also what Admin.Status and Kv.Hold report about the key samples. */
#include "shardkv/service/service_internal.h"

#include "proto/methods.h"
#include "shardkv/machine/checksum/kv_sample.h"
#include "shardkv/service/checksum/scrubber.h"

#include <stdio.h>

/* ---- key samples ---- */

void service__fill_samples(const struct kv_table *table, struct msg_scrub_status *out)
{
    for (uint32_t shard = kv_sample_next_mismatch(table, 0); shard != SHARD_COUNT_MAX;
         shard = kv_sample_next_mismatch(table, shard + 1)) {
        out->first_mismatch_shard = out->mismatch_count == 0 ? shard : out->first_mismatch_shard;
        out->mismatch_count++;
    }
    for (uint32_t shard = kv_sample_next_incomplete(table, 0); shard != SHARD_COUNT_MAX;
         shard = kv_sample_next_incomplete(table, shard + 1)) {
        out->unsampled_count++;
    }
}

static void ignore_result(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)context;
    (void)error;
    (void)position;
    (void)result;
}

int service__report_mismatch(struct kv_service *service, uint32_t shard, char text[TEXT_BYTES_MAX])
{
    /* If the command does not reach the log, the next scrub finds the mismatch again. */
    const struct kv_command command = {.kind = KV_COMMAND_SAMPLE_MISMATCH, .shard = shard};
    int error = service__propose(service, &command, ignore_result, NULL);
    (void)error;
    snprintf(text, TEXT_BYTES_MAX,
             "its replicas have lost or altered rows: the stored rows do not match the key sample; "
             "keep your earlier backups and run 'shardctl health'");
    return ERR_CORRUPT;
}

/* ---- Admin.Scrub ---- */

static void scrub_marked(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    error = error != 0 ? error : kv_command_result(result);
    service__admin_reply(context, error == ERR_EXISTS ? 0 : error, NULL); /* another one has just begun */
}

/* Puts the round's first mark into the log; the scrubber goes on from there. */
static int scrub_start(struct kv_service *service, struct rpc_call *call, const char **text)
{
    const struct kv_service_options *options = &service->options;
    if (!node_is_leader(options->node)) {
        return ERR_NOT_LEADER;
    }
    struct kv_command command;
    struct kv_table *table = kv_machine_table(options->machine);
    uint64_t unix_ms = options->clock == NULL ? 0 : clock_wall_ns(options->clock) / NS_PER_MS;
    int error = scrub_begin(table, unix_ms, &command);
    kv_table_unref(table);
    if (error != 0) {
        *text = error == ERR_NOT_FOUND ? "this group has no shards to compare" : NULL;
        return error;
    }
    return service__propose(service, &command, scrub_marked, call);
}

static int accept_loss(struct kv_service *service, struct rpc_call *call)
{
    if (!node_is_leader(service->options.node)) {
        return ERR_NOT_LEADER;
    }
    return service__propose(service, &(struct kv_command){.kind = KV_COMMAND_SAMPLE_RESET}, scrub_marked,
                   call);
}

static void handle_scrub(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_scrub_request message;
    const char *text = NULL;
    int error = msg_scrub_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.cluster_id);
    if (error == 0) {
        error = message.accept_loss ? accept_loss(service, call)
                                    : scrub_start(service, call, &text);
    }
    if (error != 0) { /* else scrub_marked answers */
        service__admin_reply(call, error == ERR_EXISTS ? 0 : error, text);
    }
}

int service__add_scrub(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_SCRUB, handle_scrub, service);
}
