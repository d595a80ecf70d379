/* Lets a replica's later peers reach it after its disk was reverted.
 *
 * A replica that is reverted to when it was the only voter serves alone until a peer's Raft traffic
 * shows the revert. Its access rules may be older than all those peers, so they need another credential.
 *
 * Each replica has a key that never leaves its disk, and a *generation*, which rises with each new
 * membership that has other members. Its frames carry a *voucher*: the generation, signed with the key.
 * A peer stores the newest voucher, and presents it whenever it connects. A generation is stored before
 * it is sent. So only a reverted replica can meet a voucher that is ahead of its own generation, and
 * no other voucher grants anything.
 *
 * A snapshot from before 0.4.0 lacks that key. So a voter issues a second voucher, which needs no file.
 * Its key is derived from the current TLS private key, and it covers only committed memberships. It
 * cannot replace the first, because the TLS key may change before the group grows.
 *
 * The file's first membership, and any with several voters, set the generation to their index times
 * 65536. Others add one. So an only voter that changes its learners after a revert does not overtake its
 * vouchers, whereas one that has only lost the file starts above all of them.
 *
 *   voucher          u64 key ID, u64 generation, HMAC-SHA-256 of both (the first 16 bytes)
 *   file `vouchers`  key, u64 key ID, u64 generation, u64 index of that membership,
 *                    { u64 peer ID, voucher }..., u32 CRC-32C
 *
 * Thread-safe. The last four functions do not wait for the disk. */
#ifndef AUTH_VOUCHERS_H
#define AUTH_VOUCHERS_H

#include "base/bytes.h"
#include "base/clock.h"
#include "base/vfs/vfs.h"

struct vouchers;

/* gives. Draws a new key if the file is missing or corrupt. The arguments must outlive the result. */
struct vouchers *vouchers_load(const struct vfs *vfs, const char *dir, const struct clock *clock);
void vouchers_destroy(struct vouchers *vouchers); /* NULL is fine */
/* For a forced recovery, after which the former peers must have no access. */
int vouchers_remove_file(const struct vfs *vfs, const char *dir) MUST_USE;

struct vouchers_membership {
    uint64_t index; /* of its log entry */
    uint32_t member_count, voter_count;
    bool is_committed;
    /* What the second key is derived from; empty: there is none. It must differ for each disk, and
     * change in a forced recovery. */
    struct bytes secret;
};
/* Stores what has changed. Call it before the replica starts, and then regularly from one thread. */
void vouchers_save(struct vouchers *vouchers, struct vouchers_membership membership);

/* Appends this replica's vouchers, if it has any yet. */
void vouchers_issue(struct vouchers *vouchers, struct buf *out);
/* Keeps a peer's vouchers, except malformed ones and those whose key has signed a newer one. */
void vouchers_keep(struct vouchers *vouchers, uint64_t peer_id, struct bytes issued);
/* Appends the vouchers of a peer, one for each key that it has had. */
void vouchers_present(struct vouchers *vouchers, uint64_t peer_id, struct buf *out);
/* Whether this replica's group has one voter, and `presented` has a voucher of a later generation. */
bool vouchers_prove_revert(struct vouchers *vouchers, struct bytes presented);

#endif
