/* See rules_exchange.h. */
#include "server/auth/rules_exchange.h"

#include "base/assert.h"
#include "server/auth/auth_internal.h"

enum { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_SIZED = 2, WIRE_FIXED32 = 5, WIRE_TYPE_BITS = 3 };
/* Of Frame in proto/peer.proto. */
enum {
    FIELD_CLUSTER = 2,
    FIELD_GROUP = 3,
    FIELD_FROM = 4,
    FIELD_INSTANCE = 8,
    FIELD_STAMP = 70,
    FIELD_RULES = 71,
    FIELD_VOUCHER = 72
};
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

struct fields {
    uint64_t numbers[FIELD_INSTANCE + 1];
    bool has_stamp;
    struct rules_stamp stamp;
    uint8_t reader;
    struct bytes rules;
    struct bytes voucher;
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
    size_t offset = begin_short_field(message, FIELD_STAMP);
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

static bool get_stamp(struct bytes value, struct fields *fields)
{
    struct rules_stamp *out = &fields->stamp;
    struct reader reader = reader_of(value);
    out->confirmed = get_u8(&reader) != 0;
    out->provisional = get_u8(&reader) != 0;
    out->enabled = get_u8(&reader) != 0;
    out->version = get_varint(&reader);
    out->foundation = get_u64(&reader);
    out->inherited_version = get_varint(&reader);
    out->secret_hash = get_u64(&reader);
    fields->reader = reader_left(&reader) > 0 ? get_u8(&reader) : ROLES_READER_V0_4;
    return !reader.failed;
}

static bool get_fields(struct bytes message, struct fields *out)
{
    struct reader reader = reader_of(message);
    *out = (struct fields){0};
    while (reader_left(&reader) > 0) {
        uint64_t tag = get_varint(&reader);
        uint64_t field = tag >> WIRE_TYPE_BITS;
        uint64_t number = 0;
        struct bytes value = BYTES_EMPTY;
        switch (tag & ((1U << WIRE_TYPE_BITS) - 1)) {
        case WIRE_VARINT:
            number = get_varint(&reader);
            break;
        case WIRE_FIXED64:
            number = get_u64(&reader);
            break;
        case WIRE_FIXED32:
            number = get_u32(&reader);
            break;
        case WIRE_SIZED:
            value = get_sized(&reader, message.size);
            break;
        default:
            return false;
        }
        if (field <= FIELD_INSTANCE) {
            out->numbers[field] = number;
        } else if (field == FIELD_STAMP) {
            out->has_stamp = get_stamp(value, out);
        } else if (field == FIELD_RULES) {
            out->rules = value;
        } else if (field == FIELD_VOUCHER) {
            out->voucher = value;
        }
    }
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
    size_t offset = begin_short_field(frame, FIELD_VOUCHER);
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
        put_tag(frame, FIELD_RULES);
        put_sized(frame, buf_view(&value));
        buf_deinit(&value);
    }
    rules_unref(rules);
}

/* False: this replica still needs the sender's rules. */
static bool take_rules(struct auth *auth, const struct rules_stamp *own,
                       const struct fields *fields)
{
    if (auth__needs(auth, own, &fields->stamp)) {
        return fields->rules.size > 0 && auth__take_from_peer(auth, fields->rules);
    }
    if (own->provisional && fields->stamp.confirmed && fields->stamp.version == own->version) {
        atomic_store(&auth->provisional, false);
    }
    return true;
}

bool rules_exchange_receive(struct rules_exchange *exchange, uint64_t instance_id,
                            struct bytes frame)
{
    struct auth *auth = exchange->auth;
    struct fields fields;
    if (!get_fields(frame, &fields) || fields.numbers[FIELD_CLUSTER] != exchange->cluster_id ||
        fields.numbers[FIELD_GROUP] != auth->group_id) {
        return true; /* the replica refuses it and logs why */
    }
    struct peer *peer = find_peer(exchange, fields.numbers[FIELD_FROM]);
    peer->sends_no_stamps = !fields.has_stamp;
    peer->stamp = fields.stamp;
    peer->is_heard = true;
    peer->reader = fields.reader;

    struct rules *rules = rules_ref(auth);
    const struct rules_stamp own = auth__stamp(rules);
    /* Outside a group, only a sender that the guard has recognized may supply the first rules. */
    bool trusted =
        instance_id != 0 || rules->has_members
            ? fields.numbers[FIELD_INSTANCE] == instance_id
            : !rules->confirmed && !rules->awaits_leader && fields.numbers[FIELD_INSTANCE] != 0;
    rules_unref(rules);
    if (!trusted) {
        return true;
    }
    vouchers_keep(auth->vouchers, peer->id, fields.voucher);
    if (fields.has_stamp && !take_rules(auth, &own, &fields)) {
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
    struct fields fields;
    if (!get_fields(request, &fields) || !fields.has_stamp) {
        return false;
    }
    fields.stamp.provisional = true; /* newer rules count only if they follow ours */
    return auth__needs(rules->auth, &fields.stamp, &own);
}
