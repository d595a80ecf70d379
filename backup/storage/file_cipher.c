/* See file_cipher.h. */
#include "backup/storage/file_cipher.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc32c.h"
#include "base/error.h"
#include <assert.h>
#include <openssl/evp.h>
#include <openssl/kdf.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <string.h>

#define LAST_CHUNK 0x80000000U
enum {
    FORMAT = 1,
    SALT_BYTES = 32,
    CHECK_BYTES = 16,
    NONCE_BYTES = 12,
    SALT_OFFSET = CIPHER_MAGIC_BYTES + 4,
    CHECK_OFFSET = SALT_OFFSET + SALT_BYTES,
    CRC_OFFSET = CHECK_OFFSET + CHECK_BYTES,
};
static_assert(CRC_OFFSET + 4 == CIPHER_HEADER_BYTES, "the fields fill the header");

struct file_cipher {
    EVP_CIPHER_CTX *context;
    uint64_t chunk_index;
    uint8_t key_check[CHECK_BYTES];
    char *name;
};

/* For OpenSSL calls that no input can make fail. */
static void require(int result)
{
    ASSERT(result > 0);
}

static struct file_cipher *derive(const struct backup_key *key, const char *name,
                                  const uint8_t *salt, bool encrypt)
{
    static const uint8_t info[] = "shardkv backup file 1";
    uint8_t derived[BACKUP_KEY_BYTES + CHECK_BYTES];
    size_t size = sizeof(derived);
    EVP_PKEY_CTX *hkdf = EVP_PKEY_CTX_new_id(EVP_PKEY_HKDF, NULL);
    ASSERT(hkdf != NULL);
    require(EVP_PKEY_derive_init(hkdf));
    require(EVP_PKEY_CTX_set_hkdf_md(hkdf, EVP_sha256()));
    require(EVP_PKEY_CTX_set1_hkdf_salt(hkdf, salt, SALT_BYTES));
    require(EVP_PKEY_CTX_set1_hkdf_key(hkdf, key->bytes, sizeof(key->bytes)));
    require(EVP_PKEY_CTX_add1_hkdf_info(hkdf, info, sizeof(info) - 1));
    require(EVP_PKEY_derive(hkdf, derived, &size));
    EVP_PKEY_CTX_free(hkdf);

    const char *slash = strrchr(name, '/');
    struct file_cipher *cipher = mem_calloc(1, sizeof(*cipher));
    cipher->name = mem_strdup(slash != NULL ? slash + 1 : name);
    cipher->context = EVP_CIPHER_CTX_new();
    ASSERT(cipher->context != NULL);
    require(EVP_CipherInit_ex(cipher->context, EVP_aes_256_gcm(), NULL, derived, NULL, encrypt));
    memcpy(cipher->key_check, derived + BACKUP_KEY_BYTES, CHECK_BYTES);
    OPENSSL_cleanse(derived, sizeof(derived));
    return cipher;
}

struct file_cipher *file_cipher_create(const struct backup_key *key, const char *name,
                                       struct buf *out)
{
    uint8_t header[CIPHER_HEADER_BYTES] = CIPHER_MAGIC;
    store_u32(header + CIPHER_MAGIC_BYTES, FORMAT);
    require(RAND_bytes(header + SALT_OFFSET, SALT_BYTES));
    struct file_cipher *cipher = derive(key, name, header + SALT_OFFSET, true);
    memcpy(header + CHECK_OFFSET, cipher->key_check, CHECK_BYTES);
    store_u32(header + CRC_OFFSET, crc32c_extend(0, header, CRC_OFFSET));
    buf_append(out, header, sizeof(header));
    return cipher;
}

int file_cipher_open(const struct backup_key *key, const char *name,
                     const uint8_t header[CIPHER_HEADER_BYTES], struct file_cipher **out)
{
    if (memcmp(header, CIPHER_MAGIC, CIPHER_MAGIC_BYTES) != 0 ||
        load_u32(header + CRC_OFFSET) != crc32c_extend(0, header, CRC_OFFSET)) {
        return ERR_CORRUPT;
    }
    if (load_u32(header + CIPHER_MAGIC_BYTES) != FORMAT) {
        return ERR_UNSUPPORTED;
    }
    struct file_cipher *cipher = derive(key, name, header + SALT_OFFSET, false);
    if (CRYPTO_memcmp(cipher->key_check, header + CHECK_OFFSET, CHECK_BYTES) != 0) {
        file_cipher_destroy(cipher);
        return ERR_DENIED;
    }
    *out = cipher;
    return 0;
}

void file_cipher_destroy(struct file_cipher *cipher)
{
    if (cipher != NULL) {
        EVP_CIPHER_CTX_free(cipher->context);
        free(cipher->name);
        free(cipher);
    }
}

static uint32_t size_field(struct cipher_chunk chunk)
{
    return chunk.size | (chunk.last ? LAST_CHUNK : 0);
}

/* Encrypts or decrypts the next chunk's data, and leaves the tag to the caller. */
static void transform(struct file_cipher *cipher, struct cipher_chunk chunk, const uint8_t *in,
                      uint8_t *out)
{
    uint8_t nonce[NONCE_BYTES] = {0};
    uint8_t field[4];
    int size = 0;
    store_u64(nonce, cipher->chunk_index++);
    store_u32(field, size_field(chunk));
    require(EVP_CipherInit_ex(cipher->context, NULL, NULL, NULL, nonce, -1));
    require(EVP_CipherUpdate(cipher->context, NULL, &size, field, sizeof(field)));
    require(EVP_CipherUpdate(cipher->context, NULL, &size, (const uint8_t *)cipher->name,
                             (int)strlen(cipher->name)));
    if (chunk.size > 0) {
        require(EVP_CipherUpdate(cipher->context, out, &size, in, (int)chunk.size));
    }
}

void file_cipher_encrypt(struct file_cipher *cipher, struct bytes data, bool last, struct buf *out)
{
    ASSERT_CMP(data.size, <=, CIPHER_CHUNK_BYTES);
    const struct cipher_chunk chunk = {(uint32_t)data.size, last};
    int size = 0;
    put_u32(out, size_field(chunk));
    put_u32(out, ~size_field(chunk));
    uint8_t *encrypted = buf_reserve(out, data.size + CIPHER_TAG_BYTES);
    uint8_t *tag = encrypted + data.size;
    transform(cipher, chunk, data.data, encrypted);
    require(EVP_CipherFinal_ex(cipher->context, tag, &size));
    require(EVP_CIPHER_CTX_ctrl(cipher->context, EVP_CTRL_AEAD_GET_TAG, CIPHER_TAG_BYTES, tag));
    out->size += data.size + CIPHER_TAG_BYTES;
}

bool file_cipher_parse_prefix(const uint8_t prefix[CIPHER_PREFIX_BYTES], struct cipher_chunk *out)
{
    uint32_t field = load_u32(prefix);
    *out = (struct cipher_chunk){field & ~LAST_CHUNK, (field & LAST_CHUNK) != 0};
    return load_u32(prefix + 4) == ~field && out->size <= CIPHER_CHUNK_BYTES;
}

bool file_cipher_decrypt(struct file_cipher *cipher, struct cipher_chunk chunk, uint8_t *data)
{
    uint8_t *tag = data + chunk.size;
    int size = 0;
    transform(cipher, chunk, data, data);
    require(EVP_CIPHER_CTX_ctrl(cipher->context, EVP_CTRL_AEAD_SET_TAG, CIPHER_TAG_BYTES, tag));
    return EVP_CipherFinal_ex(cipher->context, tag, &size) == 1;
}

uint64_t file_cipher_content_bytes(uint64_t stored_bytes)
{
    enum { OVERHEAD = CIPHER_PREFIX_BYTES + CIPHER_TAG_BYTES };
    if (stored_bytes < CIPHER_HEADER_BYTES + OVERHEAD) {
        return 0;
    }
    uint64_t bytes = stored_bytes - CIPHER_HEADER_BYTES - OVERHEAD;
    return bytes - bytes / (CIPHER_CHUNK_BYTES + OVERHEAD) * OVERHEAD;
}
