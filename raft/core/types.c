/* Membership as bytes: the payload of a RAFT_ENTRY_MEMBERSHIP entry and part of a snapshot's
 * description.
 *
 *     u8 version = 1 | u8 count | count x ( varint id | u8 role | sized address )
 *     u8 version = 2 | u8 count | u64 foundation | u64 former | varint level
 *                    | count x ( varint id | u8 role | u64 incarnation | sized address )
 *
 * Role 1 is a voter, 2 a learner, 3 a learner that returns. A group without a foundation is written as
 * version 1, which the first release reads. Members come by ascending id. The position is not part of it: an entry's
 * own position says where it stands. */
#include "raft/core/core_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"

#include <string.h>

enum { VERSION_PLAIN = 1, VERSION_FOUNDED = 2 };
enum { ROLE_RETURNS = 3 };
static_assert(RAFT_MEMBERS_MAX <= UINT8_MAX, "the count is one byte");

uint32_t raft_member_machine(const struct raft_member *member)
{
    const char *port = strrchr(member->address, ':');
    return crc32c_extend(0, member->address,
                         port != nullptr ? (size_t)(port - member->address) : 0);
}

const struct raft_member *raft_membership_find(const struct raft_membership *membership,
                                               uint64_t id)
{
    for (uint32_t i = 0; i < membership->count; i++) {
        if (membership->members[i].id == id) {
            return &membership->members[i];
        }
    }
    return NULL;
}

uint32_t raft_membership_voter_count(const struct raft_membership *membership)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < membership->count; i++) {
        count += membership->members[i].role == RAFT_VOTER ? 1 : 0;
    }
    return count;
}

bool core__membership_valid(const struct raft_membership *membership)
{
    if (membership->count > RAFT_MEMBERS_MAX ||
        (membership->foundation == 0 && (membership->level != 0 || membership->former != 0))) {
        return false;
    }
    uint64_t previous = 0;
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        bool role_known =
            member->role == RAFT_LEARNER || (member->role == RAFT_VOTER && !member->returns);
        bool plain = member->incarnation == 0 && !member->returns;
        if (member->id <= previous || !role_known || (membership->foundation == 0 && !plain) ||
            memchr(member->address, '\0', sizeof(member->address)) == NULL) {
            return false;
        }
        previous = member->id;
    }
    return true;
}

bool raft_message_is_reply(enum raft_message_kind kind)
{
    return kind == RAFT_MSG_PREVOTE_REPLY || kind == RAFT_MSG_VOTE_REPLY ||
           kind == RAFT_MSG_READ_INDEX_REPLY ||
           kind == RAFT_MSG_APPEND_REPLY || kind == RAFT_MSG_HEARTBEAT_REPLY ||
           kind == RAFT_MSG_SNAPSHOT_REPLY;
}

void raft_membership_encode(const struct raft_membership *membership, struct buf *out)
{
    ASSERT(core__membership_valid(membership));
    bool founded = membership->foundation != 0;
    put_u8(out, founded ? VERSION_FOUNDED : VERSION_PLAIN);
    put_u8(out, (uint8_t)membership->count);
    if (founded) {
        put_u64(out, membership->foundation);
        put_u64(out, membership->former);
        put_varint(out, membership->level);
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        put_varint(out, member->id);
        put_u8(out, member->returns ? ROLE_RETURNS : (uint8_t)member->role);
        if (founded) {
            put_u64(out, member->incarnation);
        }
        put_sized(out, bytes_of_string(member->address));
    }
}

static void decode_member(struct reader *reader, bool founded, struct raft_member *member)
{
    member->id = get_varint(reader);
    uint8_t role = get_u8(reader);
    member->returns = founded && role == ROLE_RETURNS;
    member->role = member->returns ? RAFT_LEARNER : (enum raft_role)role;
    member->incarnation = founded ? get_u64(reader) : 0;
    struct bytes address = get_sized(reader, RAFT_ADDRESS_BYTES_MAX - 1);
    if (!reader->failed && address.size > 0) {
        memcpy(member->address, address.data, address.size);
        reader->failed = memchr(address.data, '\0', address.size) != NULL;
    }
}

int raft_membership_decode(struct bytes bytes, struct raft_membership *out)
{
    struct reader reader = reader_of(bytes);
    memset(out, 0, sizeof(*out));
    uint8_t version = get_u8(&reader);
    uint8_t count = get_u8(&reader);
    bool founded = version == VERSION_FOUNDED;
    if (reader.failed || (!founded && version != VERSION_PLAIN) || count > RAFT_MEMBERS_MAX) {
        return ERR_PROTOCOL;
    }
    if (founded) {
        out->foundation = get_u64(&reader);
        out->former = get_u64(&reader);
        uint64_t level = get_varint(&reader);
        if (reader.failed || out->foundation == 0 || level > UINT32_MAX) {
            return ERR_PROTOCOL;
        }
        out->level = (uint32_t)level;
    }
    out->count = count;
    for (uint32_t i = 0; i < count && !reader.failed; i++) {
        decode_member(&reader, founded, &out->members[i]);
    }
    return !reader.failed && reader_done(&reader) && core__membership_valid(out) ? 0 : ERR_PROTOCOL;
}
