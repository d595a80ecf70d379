/* Hashes of request IDs and requests. They are stored, so they must never change. Thread: any. */
#include "proto/request/request_id.h"

#include "base/codec.h"

#include <xxhash.h>

struct request_id request_id_of(struct bytes user, struct bytes text, uint32_t position)
{
    if (text.size == 0) {
        return (struct request_id){{0, 0}};
    }
    uint64_t seed = XXH3_64bits_withSeed(user.data, user.size, position);
    XXH128_hash_t hash = XXH3_128bits_withSeed(text.data, text.size, seed);
    return (struct request_id){{hash.low64, hash.high64}};
}

uint64_t request_fingerprint(uint64_t seed, struct bytes bytes)
{
    return XXH3_64bits_withSeed(bytes.data, bytes.size, seed);
}

struct request_tag request_tag_of(struct request_id id, uint64_t fingerprint)
{
    struct request_tag tag;
    store_u64(tag.bytes, id.part[0]);
    store_u64(tag.bytes + sizeof(uint64_t), id.part[1]);
    store_u64(tag.bytes + REQUEST_ID_BYTES, fingerprint);
    return tag;
}
