/* The table of message_cases.h: how each message is filled for a test.
 *
 * Numbers are drawn at many magnitudes, zero among them, so that fields are left out, short and
 * long. */
#include "support/message_cases.h"

#include "proto/messages/messages.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* What keys and values point into. */
static const char sample_bytes[] =
    "The quick brown fox {tag} jumps over the lazy dog; packed my box with five dozen liquor jugs.";

static uint64_t number(struct rng *rng)
{
    unsigned shift = (unsigned)rng_below(rng, 64);
    return rng_chance(rng, 1, 6) ? 0 : rng_next(rng) >> shift;
}

static uint32_t number_u32(struct rng *rng)
{
    return (uint32_t)number(rng);
}

static bool flag(struct rng *rng)
{
    return rng_chance(rng, 1, 2);
}

static struct bytes some_bytes(struct rng *rng, size_t size_min)
{
    size_t size = (size_t)rng_between(rng, size_min, sizeof(sample_bytes) - 1);
    size_t start = (size_t)rng_below(rng, sizeof(sample_bytes) - size);
    return bytes_of(sample_bytes + start, size);
}

static void some_address(char out[ADDRESS_BYTES_MAX], struct rng *rng)
{
    (void)snprintf(out, ADDRESS_BYTES_MAX, "host-%u.example:%u", (unsigned)rng_below(rng, 1000),
                   (unsigned)rng_below(rng, 65536));
}

static void fill_request_header(void *message, struct rng *rng)
{
    struct msg_request_header *header = message;
    header->cluster_id = number(rng);
    header->client_id = number(rng);
    header->sequence = number(rng);
    header->acked_below = number(rng);
    header->age_ms = number(rng);
    header->config_number = number(rng);
}

static void fill_route(void *message, struct rng *rng)
{
    struct msg_route *route = message;
    route->config_number = number(rng);
    route->shard = number_u32(rng);
    route->group_id = number(rng);
    route->address_count = (uint32_t)rng_below(rng, 4);
    for (uint32_t i = 0; i < route->address_count; i++) {
        some_address(route->addresses[i], rng);
    }
    if (flag(rng)) {
        some_address(route->leader_address, rng);
    }
}

static int some_error(struct rng *rng)
{
    static const int errors[] = {0, ERR_NOT_LEADER, ERR_WRONG_GROUP, ERR_BUSY, ERR_NO_QUORUM};
    return errors[rng_below(rng, sizeof(errors) / sizeof(errors[0]))];
}

static void fill_response_header(void *message, struct rng *rng)
{
    struct msg_response_header *header = message;
    msg_response_header_set(header, some_error(rng),
                            flag(rng) ? NULL : "na\xc3\xafve \xe2\x82\xac");
    header->has_route = flag(rng);
    if (header->has_route) {
        fill_route(&header->route, rng);
    }
}

/* ---- key-value ---- */

static void fill_get_request(void *message, struct rng *rng)
{
    struct msg_get_request *request = message;
    fill_request_header(&request->header, rng);
    request->key = some_bytes(rng, 1);
}

static void fill_get_response(void *message, struct rng *rng)
{
    struct msg_get_response *response = message;
    fill_response_header(&response->header, rng);
    response->value = some_bytes(rng, 0);
    response->version = number(rng);
}

static void fill_put_request(void *message, struct rng *rng)
{
    struct msg_put_request *request = message;
    fill_request_header(&request->header, rng);
    request->key = some_bytes(rng, 1);
    request->value = some_bytes(rng, 0);
}

static void fill_append_request(void *message, struct rng *rng)
{
    struct msg_append_request *request = message;
    fill_request_header(&request->header, rng);
    request->key = some_bytes(rng, 1);
    request->value = some_bytes(rng, 0);
}

static void fill_delete_request(void *message, struct rng *rng)
{
    struct msg_delete_request *request = message;
    fill_request_header(&request->header, rng);
    request->key = some_bytes(rng, 1);
}

static void fill_compare_and_set_request(void *message, struct rng *rng)
{
    struct msg_compare_and_set_request *request = message;
    fill_request_header(&request->header, rng);
    request->key = some_bytes(rng, 1);
    request->expected_version = number(rng);
    request->value = some_bytes(rng, 0);
}

static void fill_write_response(void *message, struct rng *rng)
{
    struct msg_write_response *response = message;
    fill_response_header(&response->header, rng);
    response->version = number(rng);
}

static void fill_batch_request(void *message, struct rng *rng)
{
    struct msg_batch_request *request = message;
    request->batch_id = number(rng);
    request->cluster_id = number(rng);
    request->config_number = number(rng);
    request->reads = flag(rng);
    request->alone = flag(rng);
    request->writer = (enum writer)rng_below(rng, WRITER_GATEWAY + 1);
    request->operations = some_bytes(rng, 0);
}

static void fill_batch_response(void *message, struct rng *rng)
{
    struct msg_batch_response *response = message;
    response->batch_id = number(rng);
    fill_response_header(&response->header, rng);
    response->results = some_bytes(rng, 0);
    response->route_count = (uint32_t)rng_below(rng, 6);
    response->routes = mem_calloc(6, sizeof(*response->routes));
    for (uint32_t i = 0; i < response->route_count; i++) {
        fill_route(&response->routes[i], rng);
    }
}

static void release_batch_response(void *message)
{
    free(((struct msg_batch_response *)message)->routes);
}

static void fill_scan_request(void *message, struct rng *rng)
{
    struct msg_scan_request *request = message;
    fill_request_header(&request->header, rng);
    request->shard = number_u32(rng);
    request->after_key = some_bytes(rng, 0);
    request->rows_max = number_u32(rng);
    request->bytes_max = number_u32(rng);
    request->keys_only = flag(rng);
    request->before_key = some_bytes(rng, 0);
    request->prefix = some_bytes(rng, 0);
    request->backward = flag(rng);
    request->moment = number(rng);
    request->known_version = number(rng);
    request->shards = some_bytes(rng, 0);
}

static void fill_watch_keys_request(void *message, struct rng *rng)
{
    struct msg_watch_keys_request *request = message;
    request->cluster_id = number(rng);
    request->positions = flag(rng);
    if (request->positions) {
        request->progress = some_bytes(rng, 0);
        request->reader_id = number(rng);
        return;
    }
    request->watch_id = 1 + (number(rng) >> 1);
    request->shard = number_u32(rng);
    request->what = (enum watch_what)rng_below(rng, WATCH_TAG + 1);
    request->name = some_bytes(rng, 1);
    request->resume = flag(rng);
    request->after = number(rng);
    request->cancel = flag(rng);
}

static void fill_watch_keys_response(void *message, struct rng *rng)
{
    enum { CHANGES = 4, IDS = 3 };
    struct msg_watch_keys_response *response = message;
    fill_response_header(&response->header, rng);
    response->watch_id = number(rng);
    response->after = number(rng);
    response->lost = flag(rng);
    response->next_group = number(rng);
    response->positions = flag(rng);
    response->change_count = (uint32_t)rng_below(rng, CHANGES);
    response->changes = mem_calloc(CHANGES, sizeof(*response->changes));
    for (uint32_t i = 0; i < response->change_count; i++) {
        struct msg_key_change *change = &response->changes[i];
        change->watch_count = (uint32_t)rng_below(rng, IDS);
        change->watch_ids = mem_calloc(IDS, sizeof(*change->watch_ids));
        for (uint32_t j = 0; j < change->watch_count; j++) {
            change->watch_ids[j] = number(rng);
        }
        change->kind = (enum key_change_kind)rng_between(rng, KEY_PUT, KEY_EXPIRED);
        change->number = number(rng);
        change->key = some_bytes(rng, 1);
        change->value = some_bytes(rng, 0);
        change->time_ms = number(rng);
        change->ttl_ms = number(rng);
        change->txn = number(rng);
    }
    response->time_ms = number(rng);
    response->told_count = (uint32_t)rng_below(rng, CHANGES);
    response->told = mem_calloc(CHANGES, sizeof(*response->told));
    for (uint32_t i = 0; i < response->told_count; i++) {
        response->told[i] =
            (struct msg_shard_position){.shard = number_u32(rng), .after = number(rng)};
    }
}

static void release_watch_keys_response(void *message)
{
    msg_watch_keys_response_deinit(message);
}

static void fill_agreed(struct msg_agreed_rows *agreed, struct rng *rng)
{
    agreed->version = number(rng);
    if (agreed->version != 0) {
        agreed->rows = number(rng);
        agreed->bytes = number(rng);
        agreed->checksum = number(rng);
    }
}

static void fill_hold_request(void *message, struct rng *rng)
{
    struct msg_hold_request *request = message;
    fill_request_header(&request->header, rng);
    request->shard = number_u32(rng);
    request->moment = number(rng);
    request->release = flag(rng);
    request->until_shard = number_u32(rng);
    request->hurry = flag(rng);
}

static void fill_hold_response(void *message, struct rng *rng)
{
    struct msg_hold_response *response = message;
    fill_response_header(&response->header, rng);
    response->moment = number(rng);
    fill_agreed(&response->rows, rng);
}

static void fill_fill_request(void *message, struct rng *rng)
{
    struct msg_fill_request *request = message;
    fill_request_header(&request->header, rng);
    request->shard = number_u32(rng);
    request->prefix = some_bytes(rng, 0);
    request->rows = some_bytes(rng, 0);
    request->rows_crc32c = number_u32(rng);
    request->writer = (enum writer)rng_below(rng, WRITER_GATEWAY + 1);
}

static void fill_fill_response(void *message, struct rng *rng)
{
    struct msg_fill_response *response = message;
    fill_response_header(&response->header, rng);
    response->same = flag(rng);
    response->shard_version = number(rng);
}

static void fill_scan_response(void *message, struct rng *rng)
{
    struct msg_scan_response *response = message;
    fill_response_header(&response->header, rng);
    response->row_count = (uint32_t)rng_below(rng, 4);
    response->rows = mem_calloc(4, sizeof(*response->rows));
    for (uint32_t i = 0; i < response->row_count; i++) {
        response->rows[i].key = some_bytes(rng, 1);
        response->rows[i].version = number(rng);
        response->rows[i].value = some_bytes(rng, 0);
        response->rows[i].ttl_ms = number(rng);
    }
    response->end = flag(rng);
    response->shard_version = number(rng);
    response->ranged = flag(rng);
    response->shard_versions = some_bytes(rng, 0);
    response->strained = flag(rng);
    fill_agreed(&response->agreed, rng);
}

static void release_scan_response(void *message)
{
    free(((struct msg_scan_response *)message)->rows);
}

/* ---- controller ---- */

static void fill_group(struct config_group *group, uint64_t id, struct rng *rng)
{
    group->id = id;
    group->departed = false;
    group->members_index = number(rng);
    group->foundation = number(rng);
    group->replica_count = (uint32_t)rng_between(rng, 1, 3);
    for (uint32_t i = 0; i < group->replica_count; i++) {
        group->replicas[i].id = 1 + i + rng_below(rng, 1000) * 10;
        some_address(group->replicas[i].address, rng);
    }
}

static struct config *some_config(struct rng *rng)
{
    struct config *config = config_create(number(rng), (uint32_t)rng_between(rng, 1, 32));
    config->foundation = number(rng);
    config->group_count = (uint32_t)rng_below(rng, 4);
    config->groups = mem_calloc(4, sizeof(*config->groups));
    uint64_t id = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        id += rng_between(rng, 1, 1000000);
        fill_group(&config->groups[i], id, rng);
    }
    for (uint32_t shard = 0; shard < config->shard_count && config->group_count > 0; shard++) {
        config->owners[shard] = config->groups[rng_below(rng, config->group_count)].id;
        config->sources[shard] =
            flag(rng) ? 0 : config->groups[rng_below(rng, config->group_count)].id;
    }
    return config;
}

static void fill_join_request(void *message, struct rng *rng)
{
    struct msg_join_request *request = message;
    fill_request_header(&request->header, rng);
    request->group_count = (uint32_t)rng_below(rng, 6);
    request->groups = mem_calloc(6, sizeof(*request->groups));
    for (uint32_t i = 0; i < request->group_count; i++) {
        fill_group(&request->groups[i], number(rng), rng);
    }
}

static void release_join_request(void *message)
{
    free(((struct msg_join_request *)message)->groups);
}

static void fill_restore_request(void *message, struct rng *rng)
{
    struct msg_restore_request *request = message;
    fill_request_header(&request->header, rng);
    request->replaces = number(rng);
    request->config_count = (uint32_t)rng_below(rng, 5);
    request->configs = mem_calloc(5, sizeof(*request->configs));
    for (uint32_t i = 0; i < request->config_count; i++) {
        struct config *config = some_config(rng);
        struct buf encoded;
        buf_init(&encoded);
        config_encode(config, &encoded);
        config_free(config);
        request->configs[i] = buf_view(&encoded); /* freed by release */
    }
}

static void release_restore_request(void *message)
{
    struct msg_restore_request *request = message;
    for (uint32_t i = 0; i < request->config_count; i++) {
        free((void *)(uintptr_t)request->configs[i].data);
    }
    free(request->configs);
}

static void fill_leave_request(void *message, struct rng *rng)
{
    struct msg_leave_request *request = message;
    fill_request_header(&request->header, rng);
    request->force = flag(rng);
    request->group_count = (uint32_t)rng_below(rng, 20);
    for (uint32_t i = 0; i < request->group_count; i++) {
        request->group_ids[i] = number(rng);
    }
}

static void fill_move_request(void *message, struct rng *rng)
{
    struct msg_move_request *request = message;
    fill_request_header(&request->header, rng);
    request->shard = number_u32(rng);
    request->group_id = number(rng);
}

static void fill_plan_request(void *message, struct rng *rng)
{
    struct msg_plan_request *request = message;
    fill_request_header(&request->header, rng);
    request->change = (enum msg_change)rng_between(rng, MSG_CHANGE_JOIN, MSG_CHANGE_MOVE);
    request->request = some_bytes(rng, 0);
}

static void fill_update_members_request(void *message, struct rng *rng)
{
    struct msg_update_members_request *request = message;
    fill_request_header(&request->header, rng);
    fill_group(&request->group, number(rng), rng);
    request->former_foundation = number(rng);
}

static void fill_change_response(void *message, struct rng *rng)
{
    struct msg_change_response *response = message;
    fill_response_header(&response->header, rng);
    response->config_number = number(rng);
}

static void fill_query_request(void *message, struct rng *rng)
{
    struct msg_query_request *request = message;
    fill_request_header(&request->header, rng);
    request->number = number(rng);
    request->latest = flag(rng);
    request->with_moved = flag(rng);
}

static void fill_query_response(void *message, struct rng *rng)
{
    struct msg_query_response *response = message;
    fill_response_header(&response->header, rng);
    response->config = flag(rng) ? some_config(rng) : NULL;
    response->roles_version = number(rng);
    response->balances = flag(rng);
    response->moved_count = (uint32_t)rng_below(rng, 4);
    response->moved = mem_calloc(4, sizeof(*response->moved));
    for (uint32_t i = 0; i < response->moved_count; i++) {
        response->moved[i] = (struct msg_moved){.shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX),
                                                .config_number = number(rng),
                                                .waited_ms = number(rng),
                                                .taken_back = flag(rng)};
    }
}

static void release_query_response(void *message)
{
    struct msg_query_response *response = message;
    config_free((struct config *)response->config);
    free(response->moved);
}

static void fill_change_jobs_request(void *message, struct rng *rng)
{
    struct msg_change_jobs_request *request = message;
    fill_request_header(&request->header, rng);
    request->action =
        (enum msg_job_action)rng_between(rng, MSG_JOB_HAND_OVER, (uint64_t)MSG_JOB_BALANCE);
    request->job_count = (uint32_t)rng_below(rng, 4);
    request->jobs = mem_calloc(4, sizeof(*request->jobs));
    for (uint32_t i = 0; i < request->job_count; i++) {
        request->jobs[i] = number(rng);
    }
    request->copy_bytes_per_s = number(rng);
    request->from_group = number(rng);
    request->to_group = number(rng);
    request->on = flag(rng);
    request->shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    request->config_number = number(rng);
    request->waited_ms = number(rng);
    request->group = number(rng);
    request->newest_number = number(rng);
}

static void release_change_jobs_request(void *message)
{
    free(((struct msg_change_jobs_request *)message)->jobs);
}

static void fill_watch_request(void *message, struct rng *rng)
{
    struct msg_watch_request *request = message;
    request->cluster_id = number(rng);
    request->from_number = number(rng);
    request->latest_only = flag(rng);
    request->with_roles = flag(rng);
    request->with_quotas = flag(rng);
    request->with_credentials = flag(rng);
    request->with_rotations = flag(rng);
}

static void fill_watch_response(void *message, struct rng *rng)
{
    struct msg_watch_response *response = message;
    fill_response_header(&response->header, rng);
    response->config = some_config(rng);
    response->roles = some_bytes(rng, 0);
}

static void release_watch_response(void *message)
{
    config_free((struct config *)((struct msg_watch_response *)message)->config);
}

static void fill_change_roles_request(void *message, struct rng *rng)
{
    struct msg_change_roles_request *request = message;
    fill_request_header(&request->header, rng);
    request->change.kind = (enum roles_change_kind)rng_below(rng, ROLES_RESTORE + 1);
    (void)snprintf(request->change.user, sizeof(request->change.user), "%s",
                   flag(rng) ? "alice@example.org" : "");
    (void)snprintf(request->change.role, sizeof(request->change.role), "%s",
                   flag(rng) ? "orders" : "");
    (void)snprintf(request->change.by, sizeof(request->change.by), "%s", flag(rng) ? "root" : "");
    request->change.rights = number_u32(rng);
    request->change.prefix = some_bytes(rng, 0);
    request->change.token = flag(rng) ? bytes_of(sample_bytes, ROLES_TOKEN_BYTES) : BYTES_EMPTY;
    request->change.at_ms = number(rng);
    request->change.operations = number(rng);
    request->change.bytes = number(rng);
    request->change.state = some_bytes(rng, 0);
    request->change.foundation = number(rng);
    request->change.ttl_ms = number(rng);
    request->change.certificate = some_bytes(rng, 0);
    request->change.hosts = some_bytes(rng, 0);
    request->change.secret = number(rng);
}

static void fill_query_roles_request(void *message, struct rng *rng)
{
    struct msg_query_roles_request *request = message;
    fill_request_header(&request->header, rng);
    request->with_quotas = flag(rng);
    request->with_credentials = flag(rng);
    request->with_rotations = flag(rng);
}

static void fill_query_roles_response(void *message, struct rng *rng)
{
    struct msg_query_roles_response *response = message;
    fill_response_header(&response->header, rng);
    response->roles = some_bytes(rng, 0);
    response->quota_uses = some_bytes(rng, 0);
    response->silent_groups = number_u32(rng);
}

static void fill_share_quotas_request(void *message, struct rng *rng)
{
    struct msg_share_quotas_request *request = message;
    fill_request_header(&request->header, rng);
    request->group_id = number(rng);
    request->quota_uses = some_bytes(rng, 0);
}

static void fill_share_quotas_response(void *message, struct rng *rng)
{
    struct msg_share_quotas_response *response = message;
    fill_response_header(&response->header, rng);
    response->quota_uses = some_bytes(rng, 0);
    response->silent_groups = number_u32(rng);
}

/* ---- administration ---- */

static void fill_status_request(void *message, struct rng *rng)
{
    struct msg_status_request *request = message;
    request->cluster_id = number(rng);
    request->with_hash = flag(rng);
    request->without_sizes = flag(rng);
    request->with_operations = flag(rng);
    request->with_ranges = flag(rng);
    request->with_range_stats = flag(rng);
    request->split_bytes = number(rng);
}

static void fill_shard_status(struct msg_shard_status *shard, struct rng *rng)
{
    shard->shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    shard->state = (enum shard_state)rng_below(rng, SHARD_DROPPING + 1);
    shard->config_number = number(rng);
    shard->keys = number(rng);
    shard->bytes = number(rng);
    shard->moved_bytes = number(rng);
    shard->peer_group = number(rng);
    shard->operations = number(rng);
    shard->waiting_ms = number(rng);
    shard->delays = (uint32_t)number(rng);
}

static void fill_operations(struct msg_operation_counts *operations, struct rng *rng)
{
    if (flag(rng)) {
        return; /* they were not asked for */
    }
    operations->clock_ns = rng_between(rng, 1, UINT64_MAX);
    operations->failed = number(rng);
    operations->reads.total_ns = number(rng);
    operations->writes.total_ns = number(rng);
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        operations->reads.counts[i] = number(rng);
        operations->writes.counts[i] = number(rng);
    }
}

static void fill_scrub_status(struct msg_scrub_status *scrub, struct rng *rng)
{
    if (flag(rng)) {
        return; /* a group that has none says nothing */
    }
    scrub->finished_unix_ms = number(rng);
    scrub->shards_done = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    scrub->shards_total = SHARD_COUNT_MAX;
    scrub->mismatch_count = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    scrub->first_mismatch_shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    scrub->unsampled_count = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    scrub->difference_count = (uint32_t)rng_below(rng, 4);
    for (uint32_t i = 0; i < scrub->difference_count; i++) {
        scrub->differences[i].shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
        scrub->differences[i].replica_id = number(rng);
    }
}

static void fill_status_response(void *message, struct rng *rng)
{
    struct msg_status_response *response = message;
    fill_response_header(&response->header, rng);
    response->cluster_id = number(rng);
    response->group_id = number(rng);
    response->replica_id = number(rng);
    memcpy(response->version, "0.1.0", 6);
    memcpy(response->role, "leader", 7);
    response->term = number(rng);
    response->leader_id = number(rng);
    some_address(response->leader_address, rng);
    response->commit = number(rng);
    response->applied = number(rng);
    response->log_first = number(rng);
    response->log_last = number(rng);
    response->log_bytes = number(rng);
    response->config_number = number(rng);
    response->member_count = (uint32_t)rng_below(rng, 4);
    for (uint32_t i = 0; i < response->member_count; i++) {
        struct msg_member *member = &response->members[i];
        member->id = number(rng);
        some_address(member->address, rng);
        member->learner = flag(rng);
        member->match = number(rng);
        member->active = flag(rng);
    }
    response->shard_count = (uint32_t)rng_below(rng, 9);
    response->shards = mem_calloc(9, sizeof(*response->shards));
    for (uint32_t i = 0; i < response->shard_count; i++) {
        fill_shard_status(&response->shards[i], rng);
    }
    response->state_hash = number(rng);
    response->state_hash_applied = number(rng);
    response->foundation = number(rng);
    response->cluster_shards = (uint32_t)number(rng);
    response->roles_version = number(rng);
    if (flag(rng)) {
        memcpy(response->attention, "waits to be added", 18);
    }
    response->disk_free_bytes = number(rng);
    response->disk_total_bytes = number(rng);
    fill_scrub_status(&response->scrub, rng);
    fill_operations(&response->operations, rng);
}

static void release_status_response(void *message)
{
    free(((struct msg_status_response *)message)->shards);
}

static void fill_scrub_request(void *message, struct rng *rng)
{
    struct msg_scrub_request *request = message;
    request->accept_loss = flag(rng);
    request->cluster_id = number(rng);
}

static void fill_reclaim_request(void *message, struct rng *rng)
{
    struct msg_reclaim_request *request = message;
    request->cluster_id = number(rng);
    request->lost_group = number(rng);
}

static void fill_transfer_request(void *message, struct rng *rng)
{
    struct msg_transfer_request *request = message;
    request->cluster_id = number(rng);
    request->target_id = number(rng);
}

static void fill_change_member_request(void *message, struct rng *rng)
{
    struct msg_change_member_request *request = message;
    request->cluster_id = number(rng);
    request->kind =
        (enum msg_member_change)rng_between(rng, MSG_MEMBER_ADD_LEARNER, MSG_MEMBER_SET_ADDRESS);
    request->id = number(rng);
    if (flag(rng)) {
        some_address(request->address, rng);
    }
}

static void fill_admin_response(void *message, struct rng *rng)
{
    fill_response_header(&((struct msg_admin_response *)message)->header, rng);
}

/* ---- peers ---- */

static void fill_frame(void *message, struct rng *rng)
{
    struct msg_frame *frame = message;
    frame->version = PEER_VERSION;
    frame->cluster_id = number(rng);
    frame->group_id = number(rng);
    frame->from = number(rng);
    frame->from_incarnation = number(rng);
    frame->foundation = number(rng);
    frame->reads = (uint32_t)rng_below(rng, 3);
    frame->empty = flag(rng);
    frame->to_incarnation = number(rng);
    frame->members_term = number(rng);
    frame->members_index = number(rng);
    frame->to = number(rng);
    frame->uses_tickets = flag(rng);
    frame->ticket = number(rng);
    frame->echo = number(rng);
    frame->refused_echo = number(rng);
    frame->committed_term = number(rng);
    frame->committed_index = number(rng);
    frame->committed_checksum = (uint32_t)number(rng);
    frame->committed_members_index = number(rng);
    frame->only_voter = number(rng);
    frame->only_voter_since = number(rng);
    frame->last_term = number(rng);
    frame->last_index = number(rng);
    frame->last_checksum = (uint32_t)number(rng);
    frame->to_stored_term = number(rng);
    frame->to_stored_index = number(rng);
    frame->loss_id = number(rng);
    frame->listen_port = (uint32_t)rng_below(rng, 65536);
    frame->message_count = (uint32_t)rng_below(rng, 10);
    for (uint32_t i = 0; i < frame->message_count; i++) {
        frame->messages[i] = some_bytes(rng, 0);
    }
}

static void fill_peer_move_request(void *message, struct rng *rng)
{
    struct msg_peer_move_request *request = message;
    request->cluster_id = number(rng);
    request->shard = (uint32_t)rng_below(rng, SHARD_COUNT_MAX);
    request->config_number = number(rng);
    request->from_group = number(rng);
    request->to_group = number(rng);
    request->mark_index = number(rng);
    request->live = flag(rng);
    request->rows_end = flag(rng);
    request->forget = flag(rng);
    request->hurry = flag(rng);
}

static void fill_peer_move_response(void *message, struct rng *rng)
{
    struct msg_peer_move_response *response = message;
    response->error = some_error(rng);
    memcpy(response->message, "frozen", 7);
    some_address(response->leader_address, rng);
    response->rows = number(rng);
    response->bytes = number(rng);
    response->checksum = number(rng);
    response->live = flag(rng);
    response->waited_ms = number(rng);
    response->sample.state = flag(rng) ? KEY_SAMPLE_TRACKED : KEY_SAMPLE_MISMATCH;
    response->sample.sums.rows = number(rng);
    response->sample.sums.checksum = number(rng);
}

static void fill_peer_read_request(void *message, struct rng *rng)
{
    struct msg_peer_read_request *request = message;
    fill_peer_move_request(&request->move, rng);
    request->after_row = some_bytes(rng, 0);
    request->bytes_max = number_u32(rng);
    request->after_change = number(rng);
}

static void fill_peer_read_response(void *message, struct rng *rng)
{
    struct msg_peer_read_response *response = message;
    response->error = some_error(rng);
    some_address(response->leader_address, rng);
    response->rows = some_bytes(rng, 0);
    response->rows_crc32c = number_u32(rng);
    response->last_row = some_bytes(rng, 0);
    response->end = flag(rng);
    response->to_change = number(rng);
    response->frozen = flag(rng);
}

/* ---- the table ---- */

#define CASE_FUNCTIONS(name_)                                                                      \
    static void encode_##name_(const void *message, struct buf *out)                               \
    {                                                                                              \
        msg_##name_##_encode(message, out);                                                        \
    }                                                                                              \
    static int decode_##name_(struct bytes bytes, void *out)                                       \
    {                                                                                              \
        return msg_##name_##_decode(bytes, out);                                                   \
    }
#define CASE_DEINIT(name_)                                                                         \
    static void deinit_##name_(void *message)                                                      \
    {                                                                                              \
        msg_##name_##_deinit(message);                                                             \
    }

/*       name                     its type in the .proto           the .proto */
#define PLAIN_MESSAGES(X)                                                                          \
    X(request_header, "shardkv.v1.RequestHeader", "shardkv.proto")                                 \
    X(route, "shardkv.v1.Route", "shardkv.proto")                                                  \
    X(response_header, "shardkv.v1.ResponseHeader", "shardkv.proto")                               \
    X(get_request, "shardkv.v1.GetRequest", "shardkv.proto")                                       \
    X(get_response, "shardkv.v1.GetResponse", "shardkv.proto")                                     \
    X(put_request, "shardkv.v1.PutRequest", "shardkv.proto")                                       \
    X(append_request, "shardkv.v1.AppendRequest", "shardkv.proto")                                 \
    X(delete_request, "shardkv.v1.DeleteRequest", "shardkv.proto")                                 \
    X(compare_and_set_request, "shardkv.v1.CompareAndSetRequest", "shardkv.proto")                 \
    X(write_response, "shardkv.v1.WriteResponse", "shardkv.proto")                                 \
    X(batch_request, "shardkv.v1.BatchRequest", "shardkv.proto")                                   \
    X(scan_request, "shardkv.v1.ScanRequest", "shardkv.proto")                                     \
    X(hold_request, "shardkv.v1.HoldRequest", "shardkv.proto")                                     \
    X(hold_response, "shardkv.v1.HoldResponse", "shardkv.proto")                                   \
    X(fill_request, "shardkv.v1.FillRequest", "shardkv.proto")                                     \
    X(fill_response, "shardkv.v1.FillResponse", "shardkv.proto")                                   \
    X(watch_keys_request, "shardkv.v1.WatchKeysRequest", "shardkv.proto")                          \
    X(leave_request, "shardkv.v1.LeaveRequest", "shardkv.proto")                                   \
    X(move_request, "shardkv.v1.MoveRequest", "shardkv.proto")                                     \
    X(plan_request, "shardkv.v1.PlanRequest", "shardkv.proto")                                     \
    X(update_members_request, "shardkv.v1.UpdateMembersRequest", "shardkv.proto")                  \
    X(change_response, "shardkv.v1.ChangeResponse", "shardkv.proto")                               \
    X(query_request, "shardkv.v1.QueryRequest", "shardkv.proto")                                   \
    X(watch_request, "shardkv.v1.WatchRequest", "shardkv.proto")                                   \
    X(change_roles_request, "shardkv.v1.ChangeRolesRequest", "shardkv.proto")                      \
    X(query_roles_request, "shardkv.v1.QueryRolesRequest", "shardkv.proto")                        \
    X(query_roles_response, "shardkv.v1.QueryRolesResponse", "shardkv.proto")                      \
    X(share_quotas_request, "shardkv.v1.ShareQuotasRequest", "shardkv.proto")                      \
    X(share_quotas_response, "shardkv.v1.ShareQuotasResponse", "shardkv.proto")                    \
    X(status_request, "shardkv.v1.StatusRequest", "shardkv.proto")                                 \
    X(reclaim_request, "shardkv.v1.ReclaimRequest", "shardkv.proto")                               \
    X(scrub_request, "shardkv.v1.ScrubRequest", "shardkv.proto")                                   \
    X(transfer_request, "shardkv.v1.TransferRequest", "shardkv.proto")                             \
    X(change_member_request, "shardkv.v1.ChangeMemberRequest", "shardkv.proto")                    \
    X(admin_response, "shardkv.v1.AdminResponse", "shardkv.proto")                                 \
    X(frame, "shardkv.peer.v1.Frame", "peer.proto")                                                \
    X(peer_move_request, "shardkv.peer.v1.MoveRequest", "peer.proto")                              \
    X(peer_move_response, "shardkv.peer.v1.MoveResponse", "peer.proto")                            \
    X(peer_read_request, "shardkv.peer.v1.MoveReadRequest", "peer.proto")                          \
    X(peer_read_response, "shardkv.peer.v1.MoveReadResponse", "peer.proto")

/* Those whose decoder allocates. */
#define OWNING_MESSAGES(X)                                                                         \
    X(batch_response, "shardkv.v1.BatchResponse", "shardkv.proto")                                 \
    X(scan_response, "shardkv.v1.ScanResponse", "shardkv.proto")                                   \
    X(watch_keys_response, "shardkv.v1.WatchKeysResponse", "shardkv.proto")                        \
    X(join_request, "shardkv.v1.JoinRequest", "shardkv.proto")                                     \
    X(restore_request, "shardkv.v1.RestoreRequest", "shardkv.proto")                               \
    X(change_jobs_request, "shardkv.v1.ChangeJobsRequest", "shardkv.proto")                        \
    X(query_response, "shardkv.v1.QueryResponse", "shardkv.proto")                                 \
    X(watch_response, "shardkv.v1.WatchResponse", "shardkv.proto")                                 \
    X(status_response, "shardkv.v1.StatusResponse", "shardkv.proto")

#define X(name_, type_, proto_) CASE_FUNCTIONS(name_)
PLAIN_MESSAGES(X)
OWNING_MESSAGES(X)
#undef X
#define X(name_, type_, proto_) CASE_DEINIT(name_)
OWNING_MESSAGES(X)
#undef X

const struct message_case message_cases[] = {
#define X(name_, type_, proto_)                                                                    \
    {#name_,         type_,          proto_, sizeof(struct msg_##name_), fill_##name_, NULL,       \
     encode_##name_, decode_##name_, NULL},
    PLAIN_MESSAGES(X)
#undef X
#define X(name_, type_, proto_)                                                                    \
    {#name_,        type_,           proto_,         sizeof(struct msg_##name_),                   \
     fill_##name_,  release_##name_, encode_##name_, decode_##name_,                               \
     deinit_##name_},
        OWNING_MESSAGES(X)
#undef X
};
const size_t message_case_count = sizeof(message_cases) / sizeof(message_cases[0]);
