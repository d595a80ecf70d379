/* See request.h. */
#include "server/auth/request.h"

#include "base/assert.h"
#include "proto/messages/messages.h"
#include "proto/ranges/scan/scan_bounds.h"
#include "proto/ranges/scan/scan_parts.h"
#include "proto/request/reservation.h"
#include "proto/transaction.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- methods ---- */

static const struct request_method methods[] = {
#define ROW(NAME, word, path, by, needs, whom) {path, whom, (enum op_kind)0},
#define OPERATION_ROW(NAME, number, word, Method, access, arguments, level, others, help, more)    \
    {METHOD_KV_##NAME, METHOD_FOR_KEYS, OP_##NAME},
    OPERATIONS_ALL(OPERATION_ROW) METHODS(ROW) METHODS_STANDARD(ROW) METHODS_API(ROW)
        METHODS_NODE(ROW) METHODS_NODE_GUARDED(ROW) METHODS_SUPPORT(ROW) METHODS_RECOVERY(ROW)
#undef OPERATION_ROW
#undef ROW
};

const struct request_method *request_method_find(const char *name)
{
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++) {
        if (strcmp(methods[i].name, name) == 0) {
            return &methods[i];
        }
    }
    return NULL;
}

/* ---- keys ---- */

#define READ_OR_WRITE ((enum right)(RIGHT_READ | RIGHT_WRITE))

static bool claim_key(struct bytes key, enum right right, claim_fn take, void *context)
{
    return take(context, &(struct claim){.right = right, .is_key = true, .range = {.prefix = key}});
}

static int txn_claims(struct bytes packed, claim_fn take, void *context)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    int error = txn_read(packed, steps, &count);
    bool more = error == 0;
    for (uint32_t i = 0; i < count && more; i++) {
        const struct txn_step *step = &steps[i];
        enum right right = step->kind == TXN_IF_RESERVED ? READ_OR_WRITE : RIGHT_READ;
        more = (!txn_step_increments(step) || claim_key(step->key, RIGHT_READ, take, context)) &&
               claim_key(step->key, txn_step_writes(step) ? RIGHT_WRITE : right, take, context);
    }
    free(steps);
    return error;
}

/* The bounds of a claim are exclusive, so those of a span are claimed as keys. */
static bool claim_span(const struct lock_span *span, enum right right, claim_fn take, void *context)
{
    const struct claim between = {.right = right,
                                  .range = {.after = span->start, .before = span->end}};
    bool is_key = span->includes_end && bytes_equal(span->start, span->end);
    return (is_key || (take(context, &between) && claim_key(span->start, right, take, context))) &&
           (!span->includes_end || claim_key(span->end, right, take, context));
}

/* The state machine keeps a command without steps to its user's transactions. Only servers need ASK,
 * which restarts the undecided transactions of all users. */
static int txn_part_claims(const struct op *op, claim_fn take, void *context)
{
    struct txn_part part;
    int error = txn_part_read(op->value, &part);
    if (error != 0) {
        return error;
    }
    if (part.verb == TXN_PREPARE || (part.verb == TXN_DECIDE && part.steps.size > 0)) {
        return txn_claims(part.steps, take, context);
    }
    if (part.verb == TXN_RESERVE) {
        struct lock_span span;
        while (span_next(&part.spans, &span) && claim_span(&span, READ_OR_WRITE, take, context)) {
        }
        return 0;
    }
    if (part.verb == TXN_DELETE_RANGE) { /* a canceled intent reveals a write, as a read would */
        struct lock_span span;
        (void)(span_next(&part.spans, &span) && claim_span(&span, RIGHT_READ, take, context) &&
               claim_span(&span, RIGHT_WRITE, take, context) &&
               claim_key(op->key, RIGHT_WRITE, take, context));
        return 0;
    }
    if (part.verb == TXN_ASK) {
        (void)take(context, &(struct claim){.right = RIGHT_WRITE, .or_server = true});
        return 0;
    }
    (void)take(context, &(struct claim){.right = READ_OR_WRITE,
                                        .or_server = true,
                                        .is_key = true,
                                        .range = {.prefix = op->key}});
    return 0;
}

int request_op_claims(const struct op *op, claim_fn take, void *context)
{
    if (op->kind == OP_TXN) {
        return txn_claims(op->value, take, context);
    }
    if (op->kind == OP_TXN_PART) {
        return txn_part_claims(op, take, context);
    }
    /* An increment reveals the value, so it also needs read permission. */
    if (op->kind != OP_INCR || claim_key(op->key, RIGHT_READ, take, context)) {
        (void)claim_key(op->key, op_reads(op->kind) ? RIGHT_READ : RIGHT_WRITE, take, context);
    }
    return 0;
}

/* Where its key and a transaction's steps stand is the same in all of them
 * (proto/shardkv.proto). */
static int operation_claims(enum op_kind kind, struct bytes request, claim_fn take, void *context)
{
    struct op op = {.kind = kind};
    int error;
    if (kind == OP_TXN || kind == OP_TXN_PART) {
        struct msg_put_request message;
        error = msg_put_request_decode(request, &message);
        if (error == 0) {
            op.key = message.key;
            op.value = message.value;
        }
    } else {
        struct msg_get_request message;
        error = msg_get_request_decode(request, &message);
        if (error == 0) {
            op.key = message.key;
        }
    }
    return error != 0 ? error : request_op_claims(&op, take, context);
}

static int snapshot_claims(struct bytes request, claim_fn take, void *context)
{
    struct msg_snapshot_request message;
    int error = msg_snapshot_request_decode(request, &message);
    if (error != 0) {
        return error;
    }
    struct claim claim = {.right = RIGHT_READ, .is_key = message.keys.count > 0};
    if (message.keys.count == 0) {
        claim.range = (struct roles_range){
            .prefix = message.prefix, .after = message.after_key, .before = message.before_key};
        (void)take(context, &claim);
    }
    bool more = true;
    for (uint32_t i = 0; i < message.keys.count && more; i++) {
        claim.range.prefix = message.keys.items[i];
        more = take(context, &claim);
    }
    msg_snapshot_request_deinit(&message);
    return 0;
}

static int scan_claims(struct bytes request, claim_fn take, void *context)
{
    struct scan_parts parts;
    int error = scan_parts_decode(request, &parts);
    if (parts.count == 0) {
        parts.items[parts.count++] = request;
    }
    struct buf after = {0};
    for (uint32_t i = 0; i < parts.count && error == 0; i++) {
        struct msg_scan_request message = {0};
        error = msg_scan_request_decode(parts.items[i], &message);
        scan_bounds_key_before(message.start_key, &after);
        const struct claim claim = {
            .right = RIGHT_READ,
            .keys_only = message.keys_only,
            .range = {.prefix = message.prefix,
                      .after = after.size > 0 ? buf_view(&after) : message.after_key,
                      .before = message.before_key}};
        if (error == 0 && !take(context, &claim)) {
            break;
        }
    }
    buf_deinit(&after);
    return error;
}

int request_claims(const struct request_method *method, struct bytes request, claim_fn take,
                   void *context)
{
    ASSERT(method->whom == METHOD_FOR_KEYS);
    if (method->kind != 0) {
        return operation_claims(method->kind, request, take, context);
    }
    if (strcmp(method->name, METHOD_KV_SNAPSHOT) == 0) {
        return snapshot_claims(request, take, context);
    }
    if (strcmp(method->name, METHOD_KV_SCAN) == 0) {
        return scan_claims(request, take, context);
    }
    struct claim claim = {.right = RIGHT_READ};
    if (strcmp(method->name, METHOD_KV_FILL) == 0) { /* its answer tells what the keys have, too */
        struct msg_fill_request message = {0};
        int error = msg_fill_request_decode(request, &message);
        if (error != 0) {
            return error;
        }
        claim.range.prefix = message.prefix;
        if (!take(context, &(struct claim){.right = RIGHT_WRITE, .range = claim.range})) {
            return 0;
        }
    }
    /* Any other is about all keys: Hold, and whatever comes. */
    (void)take(context, &claim);
    return 0;
}

/* ---- words ---- */

struct words {
    char *out;
    size_t size;
    size_t used;
};

static void add(struct words *words, const char *format, ...) __attribute__((format(printf, 2, 3)));
static void add(struct words *words, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    int size = vsnprintf(words->out + words->used, words->size - words->used, format, arguments);
    va_end(arguments);
    words->used += size > 0 ? (size_t)size : 0;
    words->used = words->used < words->size ? words->used : words->size - 1;
}

static void describe_join(struct bytes request, struct words *words)
{
    struct msg_join_request message;
    if (msg_join_request_decode(request, &message) == 0) {
        add(words, "groups");
        for (uint32_t i = 0; i < message.group_count; i++) {
            add(words, " %" PRIu64, message.groups[i].id);
        }
        msg_join_request_deinit(&message);
    }
}

static void describe_leave(struct bytes request, struct words *words)
{
    struct msg_leave_request *message = mem_calloc(1, sizeof(*message));
    if (msg_leave_request_decode(request, message) == 0) {
        add(words, "groups");
        for (uint32_t i = 0; i < message->group_count; i++) {
            add(words, " %" PRIu64, message->group_ids[i]);
        }
        add(words, "%s", message->force ? " by force" : "");
    }
    free(message);
}

static void describe_member(struct bytes request, struct words *words)
{
    static const char *const kinds[] = {
        [MSG_MEMBER_NONE] = "",           [MSG_MEMBER_ADD_LEARNER] = "add",
        [MSG_MEMBER_PROMOTE] = "promote", [MSG_MEMBER_ADD_VOTER] = "add as voter",
        [MSG_MEMBER_REMOVE] = "remove",   [MSG_MEMBER_SET_ADDRESS] = "set address of",
    };
    struct msg_change_member_request message;
    if (msg_change_member_request_decode(request, &message) == 0) {
        add(words, "%s replica %" PRIu64 " %s", kinds[message.kind], message.id, message.address);
    }
}

static void describe_roles(struct bytes request, struct words *words)
{
    static const char *const kinds[] = {
        [ROLES_ENABLE] = "auth enable",
        [ROLES_DISABLE] = "auth disable",
        [ROLES_USER_ADD] = "user add",
        [ROLES_USER_DELETE] = "user delete",
        [ROLES_USER_TOKEN] = "user token",
        [ROLES_USER_GRANT] = "user grant-role",
        [ROLES_USER_REVOKE] = "user revoke-role",
        [ROLES_ROLE_ADD] = "role add",
        [ROLES_ROLE_DELETE] = "role delete",
        [ROLES_ROLE_GRANT] = "role grant-permission",
        [ROLES_ROLE_REVOKE] = "role revoke-permission",
        [ROLES_QUOTA_SET] = "quota set",
        [ROLES_QUOTA_REMOVE] = "quota remove",
        [ROLES_RESTORE] = "auth restore",
        [ROLES_USER_TOKEN_TTL] = "user token",
        [ROLES_CERTIFICATE_REVOKE] = "cert revoke",
        [ROLES_CERTIFICATE_UNREVOKE] = "cert unrevoke",
        [ROLES_USER_ROTATE] = "user",
    };
    struct msg_change_roles_request *message = mem_calloc(1, sizeof(*message));
    if (msg_change_roles_request_decode(request, message) == 0) {
        const struct roles_change *change = &message->change;
        size_t kind = (size_t)change->kind;
        bool known = kind < sizeof(kinds) / sizeof(kinds[0]) && kinds[kind] != NULL;
        struct reader certificate = reader_of(change->certificate);
        struct certificate_id id;
        add(words, "%s", known ? kinds[kind] : "?");
        if (change->kind == ROLES_USER_ROTATE) {
            add(words, " %s",
                change->rotation == ROLES_ROTATION_FINISH   ? "finish-rotation"
                : change->rotation == ROLES_ROTATION_CANCEL ? "cancel-rotation"
                                                            : "token --keep-old");
        }
        if (certificate_id_decode(&certificate, &id)) {
            add(words, " %s", id.serial);
        }
        add(words, "%s%s", change->user[0] != '\0' ? " " : "", change->user);
        add(words, "%s%s", change->role[0] != '\0' ? " " : "", change->role);
        if (change->rights != 0) {
            add(words, " %s '%.*s'", roles_rights_text(change->rights), (int)change->prefix.size,
                change->prefix.size > 0 ? (const char *)change->prefix.data : "");
        }
    }
    free(message);
}

/* Keys are omitted. They are the last fields, and their names end in "_key". */
static void describe_json(struct bytes request, struct words *words)
{
    struct msg_json_request message;
    if (msg_json_request_decode_up_to(request, JSON_REQUEST_BYTES_MAX, &message) == 0 &&
        message.json.size > 0) {
        const uint8_t *key = memmem(message.json.data, message.json.size, "_key\"", 5);
        size_t size = key != NULL ? (size_t)(key - message.json.data) + 5 : message.json.size;
        add(words, "%.*s", (int)size, (const char *)message.json.data);
    }
}

void request_describe(const struct request_method *method, struct bytes request, char *out,
                      size_t size)
{
    struct words words = {.out = out, .size = size};
    out[0] = '\0';
    if (strcmp(method->name, METHOD_CONTROLLER_JOIN) == 0) {
        describe_join(request, &words);
    } else if (strcmp(method->name, METHOD_CONTROLLER_LEAVE) == 0) {
        describe_leave(request, &words);
    } else if (strcmp(method->name, METHOD_CONTROLLER_MOVE) == 0) {
        struct msg_move_request message;
        if (msg_move_request_decode(request, &message) == 0) {
            add(&words, "shard %" PRIu32 " to group %" PRIu64, message.shard, message.group_id);
        }
    } else if (strcmp(method->name, METHOD_CONTROLLER_CHANGE_ROLES) == 0) {
        describe_roles(request, &words);
    } else if (strcmp(method->name, METHOD_CONTROLLER_CHANGE_NODES) == 0 ||
               strcmp(method->name, METHOD_CONTROLLER_ISSUE_CERTIFICATE) == 0) {
        describe_json(request, &words);
    } else if (strcmp(method->name, METHOD_ADMIN_CHANGE_MEMBER) == 0) {
        describe_member(request, &words);
    } else if (strcmp(method->name, METHOD_ADMIN_TRANSFER) == 0) {
        struct msg_transfer_request message;
        if (msg_transfer_request_decode(request, &message) == 0 && message.target_id != 0) {
            add(&words, "to replica %" PRIu64, message.target_id);
        }
    }
}
