/* See config_state.h.
 *
 * Encoding: u32 magic, u8 version, position (2 x u64), varint 0 or the history, varint session
 * count, count x { u64 client_id, sized session }, u32 crc32c of all before it. Version 2 is
 * that of CONFIG_LEVEL_V0_1. Version 3 has u8 level after the version, and after the sessions: the
 * sized roles, u8 balances, varint count, count x { varint shard, varint config_number,
 * varint waited_ms, u8 taken_back }. Version 4 is written once a node has joined, and adds the
 * topology's version as a varint and the sized topology. Version 5 has those two in any case, and then
 * the range_state. Version 6 is written while there are records of certificates. After the topology, it
 * has the sized record table, u8 has_ranges, and the range_state if so. */
#include "shardctrler/config_state.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"
#include "shardctrler/change.h"
#include "shardctrler/legacy/first_rules.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define STATE_MAGIC 0x43564b53u /* "SKVC" */
enum {
    STATE_VERSION_FIRST = 2,
    STATE_VERSION_LEVELS = 3,
    STATE_VERSION_TOPOLOGY = 4,
    STATE_VERSION_RANGES = 5,
    STATE_VERSION_CERTIFICATES = 6
};

enum { SESSION_ENCODED_BYTES_MAX = 1024 * 1024 };

void config_state_init(struct config_state *state)
{
    memset(state, 0, sizeof(*state));
}

void config_state_deinit(struct config_state *state)
{
    history_destroy(state->history);
    roles_deinit(&state->roles);
    roles_history_clear(&state->roles_history);
    for (size_t i = 0; i < state->sessions.count; i++) {
        session_deinit(&state->sessions.items[i].session);
    }
    ARRAY_DEINIT(&state->sessions);
    free(state->moved);
    range_state_destroy(state->ranges);
    buf_deinit(&state->topology);
    record_table_clear(&state->certificates);
    memset(state, 0, sizeof(*state));
}

/* ---- sessions -------------------------------------------------------------------------------- */

static size_t session_slot(const struct config_state *state, uint64_t client_id)
{
    size_t low = 0;
    size_t high = state->sessions.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (state->sessions.items[middle].client_id < client_id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Forgets every session idle past its time. Only when the table is full, so that a command costs no
 * scan. */
static void sweep_sessions(struct config_state *state, uint64_t now_ms)
{
    size_t kept = 0;
    for (size_t i = 0; i < state->sessions.count; i++) {
        if (session_is_expired(&state->sessions.items[i].session, now_ms)) {
            session_deinit(&state->sessions.items[i].session);
        } else {
            state->sessions.items[kept++] = state->sessions.items[i];
        }
    }
    state->sessions.count = kept;
}

static void insert_session(struct config_state *state, size_t slot, uint64_t client_id)
{
    ARRAY_INSERT(&state->sessions, slot, (struct client_session){.client_id = client_id});
    session_init(&state->sessions.items[slot].session);
}

/* NULL: the table is full of live sessions. */
static struct session *find_or_add_session(struct config_state *state, uint64_t client_id,
                                           uint64_t now_ms)
{
    size_t slot = session_slot(state, client_id);
    if (slot < state->sessions.count && state->sessions.items[slot].client_id == client_id) {
        return &state->sessions.items[slot].session;
    }
    if (state->sessions.count >= CONFIG_SESSIONS_MAX) {
        sweep_sessions(state, now_ms);
        if (state->sessions.count >= CONFIG_SESSIONS_MAX) {
            return NULL;
        }
        slot = session_slot(state, client_id);
    }
    insert_session(state, slot, client_id);
    return &state->sessions.items[slot].session;
}

/* ---- commands -------------------------------------------------------------------------------- */

static const char NOT_CREATED[] = "the cluster is still being created, try again";

static void answer(struct buf *result, int error, const char *why, uint64_t config_number)
{
    if (result == NULL) {
        return;
    }
    struct msg_change_response response = {.config_number = config_number};
    msg_response_header_set(&response.header, error, error != 0 && why[0] != '\0' ? why : NULL);
    if (error == 0) {
        response.header.message[0] = '\0';
    }
    msg_change_response_encode(&response, result);
}

/* What the change comes to after the newest config. The log's changes and plans are both judged here
 * alone, so that a plan is what the change then does. *out NULL: nothing changes. */
static int next_config(const struct config_state *state, const struct change *change,
                       enum config_level level, struct config **out, char *why, size_t why_size)
{
    struct config *next = NULL;
    int error = level == CONFIG_LEVEL_V0_1
                    ? first_rules_make(change, state->history, &next, why, why_size)
                    : change_make(change, state->history, &next, why, why_size);
    if (error == 0 && next != NULL && history_is_full(state->history)) {
        config_free(next);
        next = NULL;
        error = ERR_TABLE_FULL;
        snprintf(why, why_size, "the history holds its maximum of %d configs; try again",
                 HISTORY_CONFIGS_MAX);
    }
    *out = error == 0 ? next : NULL;
    return error;
}

/* takes `next`. The history is not full. */
static void append(struct config_state *state, struct config *next)
{
    if (state->ranges != NULL) {
        range_state_note(state->ranges, history_latest(state->history), next);
    }
    int error = history_append(state->history, next);
    ASSERT(error == 0);
}

static int change_ranges(struct config_state *state,
                         const struct msg_change_ranges_request *request, bool *made, char *why,
                         size_t why_size)
{
    state->ranges = state->ranges != NULL ? state->ranges : range_state_create();
    struct range_change change = {
        .state = state->ranges, .config = history_latest(state->history), .request = request};
    int error = history_is_full(state->history) ? ERR_TABLE_FULL : range_change_apply(&change);
    snprintf(why, why_size, "%s", change.why);
    *made = change.next != NULL;
    if (*made) {
        append(state, change.next);
    }
    return error;
}

/* The next config, made and kept. *made: there was something to change. */
static int advance(struct config_state *state, const struct change *change, bool *made, char *why,
                   size_t why_size)
{
    struct config *next;
    int error = next_config(state, change, state->level, &next, why, why_size);
    if (error == 0 && next != NULL) {
        append(state, next);
        *made = true;
    }
    return error;
}

/* Another history in the place of one that is older. */
static int restore(struct config_state *state, const struct msg_restore_request *request, char *why,
                   size_t why_size)
{
    uint64_t present = history_latest(state->history)->number;
    if (request->replaces != present && !MUTANT(config_restore_overwrites_newer)) {
        snprintf(why, why_size,
                 "the controllers' newest config is %" PRIu64 ", but the request replaces config "
                 "%" PRIu64 "; check the current config and try again",
                 present, request->replaces);
        return ERR_EXISTS;
    }
    struct history *history = NULL;
    int error = history_restore(request->configs, request->config_count,
                                history_is_unlimited(state->history), &history, why, why_size);
    if (error == 0 && history_latest(history)->number <= present) {
        snprintf(why, why_size,
                 "the newest of these configs is %" PRIu64 ", but the controllers already have "
                 "%" PRIu64 "; only a newer history can replace theirs",
                 history_latest(history)->number, present);
        history_destroy(history);
        return ERR_EXISTS;
    }
    if (error == 0 && history_latest(history)->map->prefix_count <
                          history_latest(state->history)->map->prefix_count) {
        snprintf(
            why, why_size,
            "these configs lack an ordered prefix of the cluster; use shardctl 0.4.0 or later");
        history_destroy(history);
        return ERR_UNSUPPORTED;
    }
    if (error == 0) {
        history_destroy(state->history);
        range_state_forget(state->ranges);
        state->history = history;
    }
    return error;
}

/* What is said of one that is known changes it: who says it again knows better how long it was. */
static void note_moved(struct config_state *state, const struct msg_change_jobs_request *request)
{
    struct msg_moved moved = {.shard = request->shard,
                              .config_number = request->config_number,
                              .waited_ms = request->waited_ms,
                              .taken_back = request->action == MSG_JOB_TAKE_BACK};
    for (uint32_t i = 0; i < state->moved_count; i++) {
        if (state->moved[i].shard == moved.shard &&
            state->moved[i].config_number == moved.config_number) {
            state->moved[i] = moved;
            return;
        }
    }
    if (state->moved == NULL) {
        state->moved = mem_calloc(MSG_MOVED_MAX, sizeof(*state->moved));
    }
    if (state->moved_count == MSG_MOVED_MAX) {
        state->moved_count--;
        memmove(&state->moved[0], &state->moved[1], state->moved_count * sizeof(*state->moved));
    }
    state->moved[state->moved_count++] = moved;
}

/* True: a config was made. */
static bool change_jobs(struct config_state *state, const struct change *change, int *error,
                        char *why, size_t why_size)
{
    const struct msg_change_jobs_request *request = &change->jobs;
    bool made = false;
    if (request->action == MSG_JOB_BALANCE) {
        state->balances = request->on;
        return false;
    }
    if (request->action != MSG_JOB_MOVED) {
        *error = advance(state, change, &made, why, why_size);
    }
    /* Otherwise new migrations of ranges would start right after all were paused. */
    if ((request->action == MSG_JOB_PAUSE || request->action == MSG_JOB_RESUME) && *error == 0 &&
        request->job_count == 0 && history_latest(state->history)->map->prefix_count > 0) {
        state->ranges = state->ranges != NULL ? state->ranges : range_state_create();
        state->ranges->info.settings.paused = request->action == MSG_JOB_PAUSE;
    }
    if (request->action == MSG_JOB_MOVED || (request->action == MSG_JOB_TAKE_BACK && made)) {
        note_moved(state, request);
    }
    return made;
}

static int change_roles(struct config_state *state, const struct change *command, char *why,
                        size_t why_size)
{
    const struct roles_change *change = &command->roles.change;
    uint64_t version = state->roles.version;
    bool has_delta = command->is_v0_5 && roles_change_is_local(&state->roles, change);
    int error = command->is_v0_5 ? roles_change(&state->roles, change, why, why_size)
                                 : roles_change_v0_4(&state->roles, change, why, why_size);
    if (error == 0 && (!has_delta || change->kind == ROLES_USER_DELETE)) {
        state->withdrawal_version = state->roles.version;
    }
    if (error == 0 && has_delta) {
        roles_history_record(&state->roles_history, version, &state->roles, change);
    } else if (error == 0) {
        roles_history_clear(&state->roles_history);
    }
    return error;
}

/* Executes and remembers. A refusal is remembered too: a retry must get the same answer. True when
 * a config was made, or the roles changed. */
static bool execute(struct config_state *state, const struct change *change,
                    const struct msg_request_header *header, struct buf *result,
                    struct session *session, struct session_result *record)
{
    char why[TEXT_BYTES_MAX] = "";
    bool made = false;
    int error = 0;
    if (change->kind == CONFIG_COMMAND_RESTORE) {
        error = restore(state, &change->restore, why, sizeof(why));
        made = error == 0;
    } else if (change->kind == CONFIG_COMMAND_CHANGE_ROLES) {
        error = change_roles(state, change, why, sizeof(why));
        made = error == 0;
    } else if (change->kind == CONFIG_COMMAND_CHANGE_RANGES) {
        error = change_ranges(state, &change->ranges, &made, why, sizeof(why));
    } else if (change->kind == CONFIG_COMMAND_CHANGE_JOBS) {
        made = change_jobs(state, change, &error, why, sizeof(why));
    } else {
        error = advance(state, change, &made, why, sizeof(why));
    }
    uint64_t number = error == 0 ? history_latest(state->history)->number : 0;
    if (session != NULL && !(MUTANT(rejected_config_change_retried) && error != 0)) {
        record->code = err_to_wire(error);
        record->version = number;
        session_record(session, record);
        if (error != 0) {
            refusals_add(&state->refusals, header, why);
        }
    }
    answer(result, error, why, number);
    return made;
}

static bool apply_change(struct config_state *state, const struct sm_command *command,
                         struct change *change, struct msg_request_header *header)
{
    if (state->history == NULL) {
        answer(command->result, ERR_BUSY, NOT_CREATED, 0);
        return false;
    }
    if (header->client_id == 0) {
        return execute(state, change, header, command->result, NULL, NULL);
    }
    if (header->age_ms > COMMAND_AGE_MS_MAX) {
        answer(command->result, ERR_SESSION_EXPIRED, "", 0);
        return false;
    }
    struct session *session = find_or_add_session(state, header->client_id, command->time_ms);
    if (session == NULL) {
        answer(command->result, ERR_SESSIONS_FULL, "", 0);
        return false;
    }
    struct session_result record = {.sequence = header->sequence,
                                    .fingerprint = change_fingerprint(change, header)};
    const struct session_result *known = NULL;
    switch (session_check(session, header->acked_below, header->sequence, record.fingerprint,
                          command->time_ms, &known)) {
    case SESSION_EXECUTE:
        return execute(state, change, header, command->result, session, &record);
    case SESSION_REPEAT:
        if (MUTANT(config_change_executed_again)) {
            return execute(state, change, header, command->result, NULL, NULL);
        }
        answer(command->result, err_from_wire(known->code), refusals_find(&state->refusals, header),
               known->version);
        return false;
    case SESSION_STALE:
        answer(command->result, ERR_SEQUENCE_STALE, "", 0);
        return false;
    case SESSION_REUSED:
        answer(command->result, ERR_SEQUENCE_REUSED, "", 0);
        return false;
    case SESSION_FULL:
        answer(command->result, ERR_BUSY, "", 0);
        return false;
    }
    UNREACHABLE();
}

static void apply_create(struct config_state *state, struct bytes body)
{
    struct reader reader = reader_of(body);
    uint64_t shard_count = get_varint(&reader);
    if ((state->history == NULL || MUTANT(cluster_created_twice)) && reader_done(&reader) &&
        shard_count >= 1 && shard_count <= SHARD_COUNT_MAX) {
        state->history = history_create((uint32_t)shard_count);
    }
}

/* Whether RAISE, or a state of version 3, may name this level. */
static bool is_raised_level(uint64_t level)
{
    return level >= CONFIG_LEVEL_V0_2 && level <= CONFIG_LEVEL;
}

static void apply_raise(struct config_state *state, struct bytes body)
{
    struct reader reader = reader_of(body);
    uint64_t level = get_varint(&reader);
    if (reader_done(&reader) && level > (uint64_t)state->level && is_raised_level(level)) {
        state->level = (enum config_level)level;
    }
}

static void apply_topology(struct config_state *state, struct bytes body, bool has_edits,
                           struct buf *result)
{
    struct reader reader = reader_of(body);
    uint64_t version = get_varint(&reader);
    struct bytes edits = has_edits ? get_sized(&reader, body.size) : BYTES_EMPTY;
    int error = reader.failed || state->level < CONFIG_LEVEL_V0_2 ? ERR_INVALID
                : version != state->topology_version              ? ERR_VERSION_MISMATCH
                                                                  : 0;
    if (error == 0 && !record_table_apply(&state->certificates, edits)) {
        error = ERR_INVALID;
    }
    if (error == 0) {
        state->topology_version++;
        buf_clear(&state->topology);
        buf_append_bytes(&state->topology, get_bytes(&reader, reader_left(&reader)));
    }
    answer(result, error, "", 0);
}

bool config_state_apply(struct config_state *state, const struct sm_command *command)
{
    struct reader reader = reader_of(command->payload);
    uint8_t kind = get_u8(&reader);
    struct bytes body = get_bytes(&reader, reader_left(&reader));
    if (kind == CONFIG_COMMAND_CREATE) {
        apply_create(state, body);
        return state->history != NULL && history_latest(state->history)->number == 0;
    }
    if (kind == CONFIG_COMMAND_TRUNCATE && state->history != NULL) {
        history_truncate(state->history, body);
        return true; /* a watcher may wait for a config that is now gone */
    }
    if (kind == CONFIG_COMMAND_RAISE) {
        apply_raise(state, body);
        return false;
    }
    if (kind == CONFIG_COMMAND_SET_TOPOLOGY || kind == CONFIG_COMMAND_SET_TOPOLOGY_V0_5) {
        apply_topology(state, body, kind == CONFIG_COMMAND_SET_TOPOLOGY_V0_5, command->result);
        return false;
    }
    /* The service checked it before it was proposed; a log is judged all the same. */
    struct change *change = mem_calloc(1, sizeof(*change));
    struct msg_request_header *header = NULL;
    bool changed = false;
    int error = state->level == CONFIG_LEVEL_V0_1 ? first_rules_read(kind, body, change, &header)
                                                  : change_read(kind, body, change, &header);
    if (error == 0) {
        changed = apply_change(state, command, change, header);
        change_deinit(change);
    } else {
        answer(command->result, error, "", 0);
    }
    free(change);
    return changed;
}

int config_state_plan(const struct config_state *state, enum config_command kind,
                      struct bytes request, struct config **out, char *why, size_t why_size)
{
    ASSERT(kind >= CONFIG_COMMAND_JOIN && kind <= CONFIG_COMMAND_MOVE);
    struct change *change = mem_calloc(1, sizeof(*change));
    struct msg_request_header *header = NULL;
    *out = NULL;
    snprintf(why, why_size, "%s", "");
    int error = change_read((uint8_t)kind, request, change, &header);
    if (error == 0) {
        if (state->history == NULL) {
            error = ERR_BUSY;
            snprintf(why, why_size, "%s", NOT_CREATED);
        } else {
            error = next_config(state, change, CONFIG_LEVEL, out, why, why_size);
        }
        change_deinit(change);
    }
    free(change);
    ASSERT((error == 0) == (*out != NULL));
    return error;
}

/* ---- encoding -------------------------------------------------------------------------------- */

static void encode_moved(const struct config_state *state, struct buf *out)
{
    put_u8(out, state->balances ? 1 : 0);
    put_varint(out, state->moved_count);
    for (uint32_t i = 0; i < state->moved_count; i++) {
        const struct msg_moved *moved = &state->moved[i];
        put_varint(out, moved->shard);
        put_varint(out, moved->config_number);
        put_varint(out, moved->waited_ms);
        put_u8(out, moved->taken_back ? 1 : 0);
    }
}

void config_state_encode(const struct config_state *state, struct buf *out)
{
    size_t start = out->size;
    bool has_certificates = state->certificates.items.count > 0;
    put_u32(out, STATE_MAGIC);
    if (state->level == CONFIG_LEVEL_V0_1) {
        put_u8(out, STATE_VERSION_FIRST);
    } else {
        put_u8(out, has_certificates               ? STATE_VERSION_CERTIFICATES
                    : state->ranges != NULL        ? STATE_VERSION_RANGES
                    : state->topology_version != 0 ? STATE_VERSION_TOPOLOGY
                                                   : STATE_VERSION_LEVELS);
        put_u8(out, (uint8_t)state->level);
    }
    put_u64(out, state->applied.index);
    put_u64(out, state->applied.term);
    if (state->history == NULL) {
        put_varint(out, 0);
    } else {
        history_encode(state->history, out); /* begins with its count, which is at least 1 */
    }
    put_varint(out, MUTANT(controller_sessions_not_written) ? 0 : state->sessions.count);
    struct buf session;
    buf_init(&session);
    for (size_t i = 0; i < state->sessions.count && !MUTANT(controller_sessions_not_written); i++) {
        put_u64(out, state->sessions.items[i].client_id);
        buf_clear(&session);
        session_encode(&state->sessions.items[i].session, &session);
        put_sized(out, buf_view(&session));
    }
    if (state->level >= CONFIG_LEVEL_V0_2) {
        buf_clear(&session);
        roles_encode(&state->roles, &session);
        put_sized(out, buf_view(&session));
        encode_moved(state, out);
    }
    if (state->topology_version != 0 || state->ranges != NULL) {
        put_varint(out, state->topology_version);
        put_sized(out, buf_view(&state->topology));
    }
    if (has_certificates) {
        buf_clear(&session);
        record_table_encode(&state->certificates, &session);
        put_sized(out, buf_view(&session));
        put_u8(out, state->ranges != NULL);
    }
    if (state->ranges != NULL) {
        range_state_encode(state->ranges, out);
    }
    buf_deinit(&session);
    put_u32(out, crc32c_extend(0, out->data + start, out->size - start));
}

static int decode_sessions(struct reader *reader, struct config_state *state)
{
    uint64_t count = get_varint(reader);
    if (count > CONFIG_SESSIONS_MAX) {
        return ERR_CORRUPT;
    }
    for (uint64_t i = 0; i < count; i++) {
        uint64_t client_id = get_u64(reader);
        struct bytes bytes = get_sized(reader, SESSION_ENCODED_BYTES_MAX);
        if (reader->failed || session_slot(state, client_id) != state->sessions.count) {
            return ERR_CORRUPT; /* not ascending */
        }
        insert_session(state, state->sessions.count, client_id);
        if (session_decode(bytes, &state->sessions.items[i].session) != 0) {
            return ERR_CORRUPT;
        }
    }
    return 0;
}

static int decode_moved(struct reader *reader, struct config_state *state)
{
    state->balances = get_u8(reader) != 0;
    uint64_t count = get_varint(reader);
    if (reader->failed || count > MSG_MOVED_MAX) {
        return ERR_CORRUPT;
    }
    state->moved = count == 0 ? NULL : mem_calloc(MSG_MOVED_MAX, sizeof(*state->moved));
    for (uint64_t i = 0; i < count; i++) {
        uint64_t shard = get_varint(reader);
        struct msg_moved *moved = &state->moved[state->moved_count++];
        moved->shard = shard < SHARD_COUNT_MAX ? (uint32_t)shard : SHARD_COUNT_MAX;
        moved->config_number = get_varint(reader);
        moved->waited_ms = get_varint(reader);
        moved->taken_back = get_u8(reader) != 0;
    }
    return reader->failed ? ERR_CORRUPT : 0;
}

/* Whether this version reads the state, whose level goes to *level. */
static bool read_version(struct reader *reader, enum config_level *level, uint8_t version)
{
    bool has_level = version >= STATE_VERSION_LEVELS && version <= STATE_VERSION_CERTIFICATES;
    uint8_t number = has_level ? get_u8(reader) : CONFIG_LEVEL_V0_1;
    *level = (enum config_level)number;
    return version == STATE_VERSION_FIRST || (has_level && is_raised_level(number));
}

int config_state_decode(struct bytes bytes, struct config_state *state)
{
    if (bytes.size < sizeof(uint32_t)) {
        return ERR_CORRUPT;
    }
    size_t body_size = bytes.size - sizeof(uint32_t);
    if (crc32c_extend(0, bytes.data, body_size) != load_u32(bytes.data + body_size) &&
        !MUTANT(corrupt_controller_state_loaded)) {
        return ERR_CORRUPT;
    }
    struct config_state decoded;
    config_state_init(&decoded);
    struct reader reader = reader_of(bytes_of(bytes.data, body_size));
    bool known = get_u32(&reader) == STATE_MAGIC;
    uint8_t version = get_u8(&reader);
    bool readable = read_version(&reader, &decoded.level, version);
    if (known && !reader.failed && !readable) {
        config_state_deinit(&decoded);
        return ERR_UNSUPPORTED;
    }
    decoded.applied.index = get_u64(&reader);
    decoded.applied.term = get_u64(&reader);
    struct reader ahead = reader;
    int error = known && !reader.failed ? 0 : ERR_CORRUPT;
    if (error == 0 && get_varint(&ahead) == 0) {
        reader = ahead; /* not created yet */
    } else if (error == 0) {
        error = history_decode(&reader, &decoded.history);
    }
    if (error == 0) {
        error = decode_sessions(&reader, &decoded);
    }
    if (error == 0 && decoded.level >= CONFIG_LEVEL_V0_2) {
        error = roles_decode(get_sized(&reader, ROLES_BYTES_MAX), &decoded.roles);
        decoded.withdrawal_version = decoded.roles.version;
        error = error != 0 ? error : decode_moved(&reader, &decoded);
    }
    if (error == 0 && version >= STATE_VERSION_TOPOLOGY) {
        decoded.topology_version = get_varint(&reader);
        buf_append_bytes(&decoded.topology, get_sized(&reader, body_size));
    }
    bool has_ranges = version == STATE_VERSION_RANGES;
    if (error == 0 && version >= STATE_VERSION_CERTIFICATES) {
        bool is_valid = record_table_apply(&decoded.certificates, get_sized(&reader, body_size));
        error = is_valid ? 0 : ERR_CORRUPT;
        has_ranges = get_u8(&reader) != 0;
    }
    if (error == 0 && has_ranges) {
        decoded.ranges = range_state_create();
        error = range_state_decode(&reader, decoded.ranges);
    }
    if (error != 0 || !reader_done(&reader)) {
        config_state_deinit(&decoded);
        return ERR_CORRUPT;
    }
    config_state_deinit(state);
    *state = decoded;
    return 0;
}
