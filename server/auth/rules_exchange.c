/* See rules_exchange.h. */
#include "server/auth/rules_exchange.h"

#include "base/assert.h"
#include "proto/messages/messages.h"
#include "server/auth/auth_internal.h"

enum { WIRE_SIZED = 2, WIRE_TYPE_BITS = 3 };
enum {
    SHORT_FIELD_BYTES_MAX = 127, /* its length takes one byte */
    PEERS_MAX = 2 * GROUP_REPLICAS_MAX,
    /* Larger rules are not repeated in every frame, but at this rate. */
    SMALL_RULES_BYTES = 16 * 1024,
    REPEAT_BYTES_PER_S = 512 * 1024,
};

struct peer {
    uint64_t id;
    bool sends_no_stamps; /* a server without TLS */
    struct rules_stamp stamp;
    bool is_heard;
    uint8_t reader; /* enum roles_reader */
    uint64_t sent_version;
    uint64_t repeat_ns;
};

struct rules_exchange {
    struct auth *auth;
    uint64_t cluster_id;
    struct peer peers[PEERS_MAX];
    size_t added_count;
};

static void put_tag(struct buf *message, uint64_t field)
{
    put_varint(message, field << WIRE_TYPE_BITS | WIRE_SIZED);
}

/* For a value of at most SHORT_FIELD_BYTES_MAX, which the caller appends. Returns its offset. */
static size_t begin_short_field(struct buf *message, uint64_t field)
{
    put_tag(message, field);
    put_u8(message, 0);
    return message->size;
}

static void end_short_field(struct buf *message, size_t offset)
{
    ASSERT_CMP(message->size - offset, <=, SHORT_FIELD_BYTES_MAX);
    message->data[offset - 1] = (uint8_t)(message->size - offset);
}

static void put_stamp(struct buf *message, const struct rules_stamp *stamp)
{
    size_t offset = begin_short_field(message, MSG_FRAME_RULES_STAMP_FIELD);
    put_u8(message, stamp->confirmed);
    put_u8(message, stamp->provisional);
    put_u8(message, stamp->enabled);
    put_varint(message, stamp->version);
    put_u64(message, stamp->foundation);
    put_varint(message, stamp->inherited_version);
    put_u64(message, stamp->secret_hash);
    put_u8(message, ROLES_READER_DELTAS);
    end_short_field(message, offset);
}

/* False: there is none. */
static bool get_stamp(struct bytes value, struct rules_stamp *out, uint8_t *roles_reader)
{
    struct reader reader = reader_of(value);
    out->confirmed = get_u8(&reader) != 0;
    out->provisional = get_u8(&reader) != 0;
    out->enabled = get_u8(&reader) != 0;
    out->version = get_varint(&reader);
    out->foundation = get_u64(&reader);
    out->inherited_version = get_varint(&reader);
    out->secret_hash = get_u64(&reader);
    *roles_reader = reader_left(&reader) > 0 ? get_u8(&reader) : ROLES_READER_V0_4;
    return !reader.failed;
}

struct rules_exchange *rules_exchange_create(struct auth *auth, uint64_t cluster_id)
{
    struct rules_exchange *exchange = mem_calloc(1, sizeof(*exchange));
    exchange->auth = auth;
    exchange->cluster_id = cluster_id;
    return exchange;
}

void rules_exchange_destroy(struct rules_exchange *exchange)
{
    free(exchange);
}

/* A peer that is new, or was evicted, is assumed to have no rules. */
static struct peer *find_peer(struct rules_exchange *exchange, uint64_t id)
{
    for (size_t i = 0; i < PEERS_MAX; i++) {
        if (exchange->peers[i].id == id) {
            return &exchange->peers[i];
        }
    }
    struct peer *peer = &exchange->peers[exchange->added_count++ % PEERS_MAX];
    *peer = (struct peer){.id = id};
    return peer;
}

void rules_exchange_send(struct rules_exchange *exchange, uint64_t peer_id, struct buf *frame)
{
    struct auth *auth = exchange->auth;
    struct peer *peer = find_peer(exchange, peer_id);
    struct rules *rules = rules_ref(auth);
    const struct rules_stamp stamp = auth__stamp(rules);
    put_stamp(frame, &stamp);
    size_t offset = begin_short_field(frame, MSG_FRAME_VOUCHERS_FIELD);
    vouchers_issue(auth->vouchers, frame);
    end_short_field(frame, offset);
    bool is_v0_4 = peer->is_heard && peer->reader == ROLES_READER_V0_4;
    bool can_decode = !is_v0_4 || roles_fit_v0_4(&rules->roles);
    if (!peer->sends_no_stamps && can_decode && auth__needs(auth, &peer->stamp, &stamp) &&
        (peer->sent_version != stamp.version || clock_now_ns(auth->clock) >= peer->repeat_ns)) {
        struct buf value = {0};
        const struct roles_span span = {peer->stamp.version, stamp.version};
        if (peer->reader < ROLES_READER_DELTAS || !peer->stamp.confirmed ||
            peer->stamp.foundation != stamp.foundation || !auth__copy_deltas(auth, span, &value)) {
            roles_encode(&rules->roles, &value);
        }
        peer->sent_version = stamp.version;
        peer->repeat_ns =
            value.size <= SMALL_RULES_BYTES
                ? 0
                : clock_now_ns(auth->clock) + value.size * NS_PER_S / REPEAT_BYTES_PER_S;
        put_tag(frame, MSG_FRAME_RULES_FIELD);
        put_sized(frame, buf_view(&value));
        buf_deinit(&value);
    }
    rules_unref(rules);
}

/* False: this replica still needs the sender's rules. */
static bool take_rules(struct auth *auth, const struct rules_stamp *own,
                       const struct rules_stamp *theirs, struct bytes rules)
{
    if (auth__needs(auth, own, theirs)) {
        return rules.size > 0 && auth__take_from_peer(auth, rules);
    }
    if (own->provisional && theirs->confirmed && theirs->version == own->version) {
        atomic_store(&auth->provisional, false);
    }
    return true;
}

bool rules_exchange_receive(struct rules_exchange *exchange, uint64_t instance_id,
                            const struct msg_frame *frame)
{
    struct auth *auth = exchange->auth;
    if (frame->cluster_id != exchange->cluster_id || frame->group_id != auth->group_id) {
        return true; /* the replica refuses it and logs why */
    }
    struct peer *peer = find_peer(exchange, frame->from);
    peer->sends_no_stamps = !get_stamp(frame->rules_stamp, &peer->stamp, &peer->reader);
    peer->is_heard = true;

    struct rules *rules = rules_ref(auth);
    const struct rules_stamp own = auth__stamp(rules);
    /* Outside a group, only a sender that the guard has recognized may supply the first rules. */
    bool trusted = instance_id != 0 || rules->has_members
                       ? frame->foundation == instance_id
                       : !rules->confirmed && !rules->awaits_leader && frame->foundation != 0;
    rules_unref(rules);
    if (!trusted) {
        return true;
    }
    vouchers_keep(auth->vouchers, peer->id, frame->vouchers);
    if (!peer->sends_no_stamps && !take_rules(auth, &own, &peer->stamp, frame->rules)) {
        return false;
    }
    auth_defer_denials(auth, 0);
    return true;
}

void rules_exchange_stamp(struct auth *auth, struct buf *request)
{
    struct rules *rules = rules_ref(auth);
    const struct rules_stamp stamp = auth__stamp(rules);
    put_stamp(request, &stamp);
    rules_unref(rules);
}

bool auth__sender_lacks_rules(const struct rules *rules, struct bytes request)
{
    const struct rules_stamp own = auth__stamp(rules);
    struct msg_peer_stamped stamped;
    struct rules_stamp theirs;
    uint8_t reader;
    if (msg_peer_stamped_decode(request, &stamped) != 0 ||
        !get_stamp(stamped.rules_stamp, &theirs, &reader)) {
        return false;
    }
    theirs.provisional = true; /* newer rules count only if they follow ours */
    return auth__needs(rules->auth, &theirs, &own);
}
