/* The stored form of a topology: a format byte, then the fields in the order of topology.h. Numbers
 * are varints, texts are sized, and each array follows its count.
 *
 * Only format 2 is written. Old logs and state files have format 1, which lacks the nodes' fitness
 * and displacement, the cause of a job's cancellation, the tokens' dates and the sections. */
#include "cluster/placement/topology.h"

#include "base/codec.h"
#include "base/flags/flags.h"

enum { FORMAT_V0_3 = 1, FORMAT = 2, PEM_BYTES_MAX = 64 * 1024 };

static void put_text(struct buf *out, const char *text)
{
    put_sized(out, bytes_of_string(text));
}

static void put_jobs(struct buf *out, const struct topology_job *jobs, size_t count)
{
    put_varint(out, count);
    for (size_t i = 0; i < count; i++) {
        const struct topology_job *job = &jobs[i];
        const uint64_t numbers[] = {job->id,          job->kind,       job->step,   job->reason,
                                    job->group_id,    job->old_id,     job->new_id, job->paused,
                                    job->single_step, job->started_ms, job->step_ms};
        for (size_t k = 0; k < sizeof(numbers) / sizeof(numbers[0]); k++) {
            put_varint(out, numbers[k]);
        }
        put_text(out, job->from);
        put_text(out, job->to);
        put_varint(out, job->cancel);
    }
}

static void put_nodes(struct buf *out, const struct topology *topology)
{
    put_varint(out, topology->nodes.count);
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct topology_node *node = &topology->nodes.items[i];
        put_varint(out, node->id);
        put_text(out, node->address);
        put_text(out, node->zone);
        put_varint(out, node->cores);
        put_varint(out, node->memory_bytes);
        put_varint(out, node->mode);
        put_varint(out, node->drained_run_id);
        put_varint(out, node->dead);
        put_varint(out, node->unfit_signals);
        put_varint(out, node->is_displaced);
    }
    put_varint(out, topology->replicas.count);
    for (size_t i = 0; i < topology->replicas.count; i++) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        put_varint(out, replica->group_id);
        put_varint(out, replica->id);
        put_varint(out, replica->node_id);
        put_varint(out, replica->port_offset);
    }
}

void topology_encode(const struct topology *topology, struct buf *out)
{
    const struct topology_settings *settings = &topology->settings;
    put_u8(out, FORMAT);
    put_varint(out, topology->cluster_uid);
    put_varint(out, settings->replicas);
    put_varint(out, settings->initial_nodes);
    put_varint(out, settings->repair_after_ms);
    put_varint(out, settings->repair_bytes_per_s);
    put_varint(out, settings->certificate_ttl_ms);
    put_varint(out, settings->paused);
    put_varint(out, settings->adopts);
    put_varint(out, topology->last_group_id);
    put_varint(out, topology->last_replica_id);
    put_varint(out, topology->last_job_id);
    put_nodes(out, topology);
    put_jobs(out, topology->jobs.items, topology->jobs.count);
    put_jobs(out, topology->history.items, topology->history.count);
    put_varint(out, topology->retired.count);
    for (size_t i = 0; i < topology->retired.count; i++) {
        put_varint(out, topology->retired.items[i]);
    }
    put_varint(out, topology->removed.count);
    for (size_t i = 0; i < topology->removed.count; i++) {
        put_varint(out, topology->removed.items[i]);
    }
    put_varint(out, topology->instance_id);
    put_varint(out, topology->tokens.count);
    for (size_t i = 0; i < topology->tokens.count; i++) {
        const struct topology_token *token = &topology->tokens.items[i];
        buf_append(out, token->key, sizeof(token->key));
        put_varint(out, token->expires_ms);
        put_varint(out, token->is_initial);
        put_varint(out, token->created_ms);
    }
    put_sized(out, buf_view(&topology->ca_certificate));
    put_sized(out, buf_view(&topology->ca_key));
    for (size_t i = 0; i < TOPOLOGY_SECTION_COUNT; i++) {
        put_sized(out, buf_view(&topology->sections[i]));
    }
}

static void fail_unless(struct reader *reader, bool valid)
{
    if (!valid) {
        reader->failed = true;
        reader->at = reader->end;
    }
}

static uint32_t get_between(struct reader *reader, uint32_t min, uint32_t max)
{
    uint64_t value = get_varint(reader);
    fail_unless(reader, value >= min && value <= max);
    return reader->failed ? min : (uint32_t)value;
}

static bool get_bool(struct reader *reader)
{
    return get_between(reader, 0, 1) == 1;
}

static void get_text(struct reader *reader, char *out, size_t capacity)
{
    struct bytes text = get_sized(reader, capacity - 1);
    if (text.size > 0) {
        memcpy(out, text.data, text.size);
    }
    out[text.size] = '\0';
    fail_unless(reader, strlen(out) == text.size);
}

static struct topology_job get_job(struct reader *reader, bool has_format_2)
{
    struct topology_job job = {0};
    job.id = get_varint(reader);
    job.kind = (enum job_kind)get_between(reader, JOB_REPLACE, JOB_READDRESS);
    job.step = (enum job_step)get_between(reader, JOB_STEP_START, JOB_STEP_CANCELED);
    job.reason = (enum job_reason)get_between(
        reader, JOB_NODE_DEAD, has_format_2 ? JOB_REASON_COUNT - 1 : JOB_ADDRESS_CHANGED);
    job.group_id = get_varint(reader);
    job.old_id = get_varint(reader);
    job.new_id = get_varint(reader);
    job.paused = get_bool(reader);
    job.single_step = get_bool(reader);
    job.started_ms = get_varint(reader);
    job.step_ms = get_varint(reader);
    get_text(reader, job.from, sizeof(job.from));
    get_text(reader, job.to, sizeof(job.to));
    if (has_format_2) {
        job.cancel = (enum job_cancel)get_between(reader, 0, JOB_CANCEL_COUNT - 1);
    }
    return job;
}

static void get_nodes(struct reader *reader, bool has_format_2, struct topology *out)
{
    for (uint32_t left = get_between(reader, 0, TOPOLOGY_NODES_MAX); left > 0; left--) {
        struct topology_node node = {.id = get_varint(reader)};
        get_text(reader, node.address, sizeof(node.address));
        get_text(reader, node.zone, sizeof(node.zone));
        node.cores = get_between(reader, 0, UINT32_MAX);
        node.memory_bytes = get_varint(reader);
        node.mode = (enum topology_mode)get_between(reader, TOPOLOGY_ACTIVE, TOPOLOGY_REMOVING);
        node.drained_run_id = get_varint(reader);
        node.dead = get_bool(reader);
        node.unfit_signals = has_format_2 ? get_between(reader, 0, UINT32_MAX) : 0;
        node.is_displaced = has_format_2 && get_bool(reader);
        fail_unless(reader,
                    parse_address(node.address) == 0 && topology_find_node(out, node.id) == NULL);
        if (reader->failed) {
            return;
        }
        (void)topology_add_node(out, &node);
    }
    for (uint64_t left = get_varint(reader); left > 0; left--) {
        struct topology_replica replica = {.group_id = get_varint(reader)};
        replica.id = get_varint(reader);
        replica.node_id = get_varint(reader);
        replica.port_offset = get_between(reader, TOPOLOGY_PORT_FIRST, TOPOLOGY_PORT_END - 1);
        fail_unless(reader, topology_find_node(out, replica.node_id) != NULL &&
                                topology_find_replica(out, replica.group_id, replica.id) == NULL);
        if (reader->failed) {
            return;
        }
        topology_add_replica(out, &replica);
    }
}

int topology_decode(struct bytes bytes, struct topology *out)
{
    topology_init(out);
    if (bytes.size == 0) {
        return 0;
    }
    struct reader reader = reader_of(bytes);
    struct topology_settings *settings = &out->settings;
    uint8_t format = get_u8(&reader);
    fail_unless(&reader, format == FORMAT_V0_3 || format == FORMAT);
    bool has_format_2 = format == FORMAT;
    out->cluster_uid = get_varint(&reader);
    settings->replicas = get_between(&reader, 1, 5);
    settings->initial_nodes = get_between(&reader, 0, TOPOLOGY_NODES_MAX);
    settings->repair_after_ms = get_varint(&reader);
    settings->repair_bytes_per_s = get_varint(&reader);
    settings->certificate_ttl_ms = get_varint(&reader);
    settings->paused = get_bool(&reader);
    settings->adopts = get_bool(&reader);
    out->last_group_id = get_varint(&reader);
    out->last_replica_id = get_varint(&reader);
    out->last_job_id = get_varint(&reader);
    get_nodes(&reader, has_format_2, out);
    for (uint64_t left = get_varint(&reader); left > 0 && !reader.failed; left--) {
        ARRAY_PUSH(&out->jobs, get_job(&reader, has_format_2));
    }
    for (uint32_t left = get_between(&reader, 0, TOPOLOGY_HISTORY_MAX); left > 0; left--) {
        ARRAY_PUSH(&out->history, get_job(&reader, has_format_2));
    }
    for (uint32_t left = get_between(&reader, 0, TOPOLOGY_RETIRED_MAX); left > 0; left--) {
        ARRAY_PUSH(&out->retired, get_varint(&reader));
    }
    for (uint32_t left = get_between(&reader, 0, TOPOLOGY_REMOVED_MAX); left > 0; left--) {
        ARRAY_PUSH(&out->removed, get_varint(&reader));
    }
    out->instance_id = get_varint(&reader);
    for (uint32_t left = get_between(&reader, 0, TOPOLOGY_TOKENS_MAX); left > 0; left--) {
        struct topology_token token = {0};
        struct bytes key = get_bytes(&reader, sizeof(token.key));
        if (!reader.failed) {
            memcpy(token.key, key.data, key.size);
        }
        token.expires_ms = get_varint(&reader);
        token.is_initial = get_bool(&reader);
        token.created_ms = has_format_2 ? get_varint(&reader) : 0;
        ARRAY_PUSH(&out->tokens, token);
    }
    buf_append_bytes(&out->ca_certificate, get_sized(&reader, PEM_BYTES_MAX));
    buf_append_bytes(&out->ca_key, get_sized(&reader, PEM_BYTES_MAX));
    for (size_t i = 0; i < TOPOLOGY_SECTION_COUNT && has_format_2; i++) {
        buf_append_bytes(&out->sections[i], get_sized(&reader, TOPOLOGY_SECTION_BYTES_MAX));
    }
    return reader_done(&reader) ? 0 : ERR_CORRUPT;
}
