/* See vouchers.h. */
#include "server/auth/vouchers.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc32c.h"
#include "base/rng.h"
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <openssl/sha.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

static const char FILE_NAME[] = "vouchers";
#define SAVE_RETRY_NS (5 * NS_PER_S)
enum { KEY_BYTES = SHA256_DIGEST_LENGTH, HELD_MAX = 64, FILE_BYTES_MAX = 4096 };
enum { GENERATION_AT = 8, SIGNATURE_AT = 16, VOUCHER_BYTES = 32, INDEX_SHIFT = 16 };

struct signing_key {
    uint8_t secret[KEY_BYTES];
    uint64_t id;
};

struct held_voucher {
    uint64_t peer_id;
    uint8_t bytes[VOUCHER_BYTES];
};

struct vouchers {
    const struct vfs *vfs;
    const char *dir;
    const struct clock *clock;
    struct signing_key key;
    uint64_t retry_ns; /* belongs to vouchers_save */

    pthread_mutex_t mutex; /* guards the rest */
    uint8_t own[VOUCHER_BYTES];
    uint8_t derived[VOUCHER_BYTES];
    struct signing_key derived_key; /* ID 0: none */
    uint32_t secret_crc;            /* of what it is derived from */
    /* Of the newest membership with other members, or else of the one that the file began with. */
    uint64_t members_index;
    uint64_t first_generation; /* counts before it is stored, because the disk may be full */
    bool has_one_voter;
    bool is_saved;
    size_t held_count;
    struct held_voucher held[HELD_MAX]; /* the oldest first */
};

static uint64_t generation_of(const uint8_t *voucher)
{
    return load_u64(voucher + GENERATION_AT);
}

static uint64_t current_generation(const struct vouchers *vouchers)
{
    uint64_t stored = generation_of(vouchers->own);
    return stored > vouchers->first_generation ? stored : vouchers->first_generation;
}

static void sign(const struct signing_key *key, uint64_t generation, uint8_t out[VOUCHER_BYTES])
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    store_u64(out, key->id);
    store_u64(out + GENERATION_AT, generation);
    const uint8_t *signature =
        HMAC(EVP_sha256(), key->secret, KEY_BYTES, out, SIGNATURE_AT, hash, NULL);
    ASSERT(signature != NULL);
    memcpy(out + SIGNATURE_AT, signature, VOUCHER_BYTES - SIGNATURE_AT);
}

static struct signing_key derive_key(struct bytes secret)
{
    struct signing_key key = {0};
    uint8_t hash[SHA256_DIGEST_LENGTH];
    if (secret.size > 0) {
        bool is_hashed = SHA256(secret.data, secret.size, key.secret) != NULL &&
                         SHA256(key.secret, KEY_BYTES, hash) != NULL;
        ASSERT(is_hashed);
        key.id = load_u64(hash);
    }
    return key;
}

static void encode(const struct vouchers *vouchers, uint64_t generation, uint64_t members_index,
                   struct buf *out)
{
    buf_append(out, vouchers->key.secret, KEY_BYTES);
    put_u64(out, vouchers->key.id);
    put_u64(out, generation);
    put_u64(out, members_index);
    for (size_t i = 0; i < vouchers->held_count; i++) {
        put_u64(out, vouchers->held[i].peer_id);
        buf_append(out, vouchers->held[i].bytes, VOUCHER_BYTES);
    }
    put_u32(out, crc32c_extend(0, out->data, out->size));
}

static bool decode(struct bytes file, struct vouchers *out)
{
    size_t size = file.size - sizeof(uint32_t);
    if (file.size < KEY_BYTES + sizeof(uint32_t) ||
        load_u32(file.data + size) != crc32c_extend(0, file.data, size)) {
        return false;
    }
    struct reader reader = reader_of(bytes_of(file.data + KEY_BYTES, size - KEY_BYTES));
    memcpy(out->key.secret, file.data, KEY_BYTES);
    out->key.id = get_u64(&reader);
    sign(&out->key, get_u64(&reader), out->own);
    out->members_index = get_u64(&reader);
    while (!reader.failed && reader_left(&reader) > 0) {
        uint64_t peer_id = get_u64(&reader);
        vouchers_keep(out, peer_id, get_bytes(&reader, VOUCHER_BYTES));
    }
    return !reader.failed;
}

struct vouchers *vouchers_load(const struct vfs *vfs, const char *dir, const struct clock *clock)
{
    struct vouchers *vouchers = mem_alloc(sizeof(*vouchers));
    char path[VFS_PATH_BYTES_MAX];
    struct buf file = {0};
    *vouchers = (struct vouchers){.vfs = vfs, .dir = dir, .clock = clock};
    pthread_mutex_init(&vouchers->mutex, NULL);
    vouchers->is_saved = vfs_path(path, dir, FILE_NAME) == 0 &&
                         vfs_read_all(vfs, path, FILE_BYTES_MAX, &file) == 0 &&
                         decode(buf_view(&file), vouchers);
    buf_deinit(&file);
    if (!vouchers->is_saved) {
        int drawn = RAND_bytes(vouchers->key.secret, KEY_BYTES);
        ASSERT(drawn == 1);
        vouchers->key.id = rng_seed_from_system();
        vouchers->members_index = 0;
        sign(&vouchers->key, 0, vouchers->own);
    }
    return vouchers;
}

void vouchers_destroy(struct vouchers *vouchers)
{
    if (vouchers != NULL) {
        pthread_mutex_destroy(&vouchers->mutex);
        free(vouchers);
    }
}

int vouchers_remove_file(const struct vfs *vfs, const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, FILE_NAME);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    return error == 0 || error == ERR_NOT_FOUND ? vfs->sync_dir(vfs->context, dir) : error;
}

/* Hashing on every call would take 0.1 % of an idle node's core. */
static void update_derived(struct vouchers *vouchers, struct vouchers_membership membership)
{
    struct bytes secret = vouchers->members_index > 0 ? membership.secret : BYTES_EMPTY;
    uint32_t crc = secret.size > 0 ? crc32c_extend(0, secret.data, secret.size) : 0;
    if (crc != vouchers->secret_crc) {
        vouchers->secret_crc = crc;
        vouchers->derived_key = derive_key(secret);
    }
    uint64_t generation = generation_of(vouchers->own);
    uint64_t committed = membership.index << INDEX_SHIFT;
    generation = generation < committed ? generation : committed;
    bool is_signed = load_u64(vouchers->derived) == vouchers->derived_key.id &&
                     generation_of(vouchers->derived) == generation;
    if (vouchers->derived_key.id != 0 && membership.is_committed && !is_signed) {
        sign(&vouchers->derived_key, generation, vouchers->derived);
    }
}

void vouchers_save(struct vouchers *vouchers, struct vouchers_membership membership)
{
    uint64_t now_ns = clock_now_ns(vouchers->clock);
    struct buf file = {0};
    pthread_mutex_lock(&vouchers->mutex);
    if (vouchers->members_index == 0 && membership.index > 0 && membership.voter_count == 1) {
        vouchers->members_index = membership.index;
        vouchers->first_generation = membership.index << INDEX_SHIFT;
        vouchers->is_saved = false;
    }
    bool is_new = membership.index > vouchers->members_index && membership.member_count > 1;
    uint64_t index = is_new ? membership.index : vouchers->members_index;
    uint64_t generation = is_new && membership.voter_count > 1
                              ? index << INDEX_SHIFT
                              : current_generation(vouchers) + is_new;
    vouchers->has_one_voter = membership.voter_count == 1;
    update_derived(vouchers, membership);
    if ((is_new || !vouchers->is_saved) && now_ns >= vouchers->retry_ns) {
        encode(vouchers, generation, index, &file);
        vouchers->is_saved = true;
    }
    pthread_mutex_unlock(&vouchers->mutex);
    if (file.size == 0) {
        return;
    }

    int error = vfs_write_atomic(vouchers->vfs, vouchers->dir, FILE_NAME, buf_view(&file));
    buf_deinit(&file);
    pthread_mutex_lock(&vouchers->mutex);
    if (error == 0) {
        vouchers->members_index = index;
        sign(&vouchers->key, generation, vouchers->own);
    } else { /* the vfs has logged it */
        vouchers->is_saved = false;
        vouchers->retry_ns = now_ns + SAVE_RETRY_NS;
    }
    pthread_mutex_unlock(&vouchers->mutex);
}

void vouchers_issue(struct vouchers *vouchers, struct buf *out)
{
    pthread_mutex_lock(&vouchers->mutex);
    if (generation_of(vouchers->own) > 0) {
        buf_append(out, vouchers->own, VOUCHER_BYTES);
    }
    if (generation_of(vouchers->derived) > 0) {
        buf_append(out, vouchers->derived, VOUCHER_BYTES);
    }
    pthread_mutex_unlock(&vouchers->mutex);
}

/* Adds an entry of generation 0 if there is none. An evicted member repeats its voucher. */
static struct held_voucher *find_held(struct vouchers *vouchers, uint64_t peer_id, uint64_t key_id)
{
    struct held_voucher *held = vouchers->held;
    for (size_t i = 0; i < vouchers->held_count; i++) {
        if (held[i].peer_id == peer_id && load_u64(held[i].bytes) == key_id) {
            return &held[i];
        }
    }
    if (vouchers->held_count == HELD_MAX) {
        memmove(held, held + 1, --vouchers->held_count * sizeof(*held));
    }
    held[vouchers->held_count] = (struct held_voucher){.peer_id = peer_id};
    return &held[vouchers->held_count++];
}

void vouchers_keep(struct vouchers *vouchers, uint64_t peer_id, struct bytes issued)
{
    if (issued.size != VOUCHER_BYTES && issued.size != 2 * VOUCHER_BYTES) {
        return;
    }
    pthread_mutex_lock(&vouchers->mutex);
    for (size_t at = 0; at < issued.size && generation_of(issued.data + at) > 0;
         at += VOUCHER_BYTES) {
        const uint8_t *voucher = issued.data + at;
        struct held_voucher *held = find_held(vouchers, peer_id, load_u64(voucher));
        if (generation_of(voucher) > generation_of(held->bytes)) {
            memcpy(held->bytes, voucher, VOUCHER_BYTES);
            vouchers->is_saved = false;
        }
    }
    pthread_mutex_unlock(&vouchers->mutex);
}

void vouchers_present(struct vouchers *vouchers, uint64_t peer_id, struct buf *out)
{
    pthread_mutex_lock(&vouchers->mutex);
    for (size_t i = 0; i < vouchers->held_count; i++) {
        if (vouchers->held[i].peer_id == peer_id) {
            buf_append(out, vouchers->held[i].bytes, VOUCHER_BYTES);
        }
    }
    pthread_mutex_unlock(&vouchers->mutex);
}

static bool has_later_voucher(struct bytes presented, const struct signing_key *key,
                              uint64_t generation)
{
    for (size_t at = 0; at + VOUCHER_BYTES <= presented.size; at += VOUCHER_BYTES) {
        const uint8_t *voucher = presented.data + at;
        if (load_u64(voucher) == key->id) {
            uint8_t expected[VOUCHER_BYTES];
            sign(key, generation_of(voucher), expected);
            return generation_of(voucher) > generation &&
                   CRYPTO_memcmp(voucher, expected, VOUCHER_BYTES) == 0;
        }
    }
    return false;
}

bool vouchers_prove_revert(struct vouchers *vouchers, struct bytes presented)
{
    pthread_mutex_lock(&vouchers->mutex);
    bool proves =
        vouchers->has_one_voter &&
        (has_later_voucher(presented, &vouchers->key, current_generation(vouchers)) ||
         (vouchers->derived_key.id != 0 &&
          has_later_voucher(presented, &vouchers->derived_key, current_generation(vouchers))));
    pthread_mutex_unlock(&vouchers->mutex);
    return proves;
}
