/* The format of an encrypted backup file: AES-256-GCM in chunks, from OpenSSL. No I/O.
 *
 *   header   "shkvcryp"
 *            u32        format, 1
 *            32 bytes   random salt
 *            16 bytes   key check
 *            u32        CRC-32C of the above, which tells corruption from a wrong key
 *   chunks   u32        size of the data; bit 31 marks the last chunk
 *            u32        its complement, which tells corruption from truncation
 *            data       encrypted
 *            16 bytes   authentication tag
 *
 * HKDF-SHA256 derives the file's key and the key check from the backup key and the salt. A chunk's
 * nonce is its index. Its associated data is its size field and the file's name. So a chunk cannot
 * be changed, moved or dropped unnoticed, and a file cannot be renamed. The name excludes the
 * directory, so that a full backup can be copied alone; the backup ID inside each file ties it to
 * its manifest.
 *
 * A chunk has CIPHER_CHUNK_BYTES of data, unless the file was synced there. The last has fewer. */
#ifndef BACKUP_STORAGE_FILE_CIPHER_H
#define BACKUP_STORAGE_FILE_CIPHER_H

#include "backup/storage/backup_key.h"

#define CIPHER_MAGIC "shkvcryp"
enum {
    CIPHER_MAGIC_BYTES = 8,
    CIPHER_HEADER_BYTES = 64,
    CIPHER_PREFIX_BYTES = 8,
    CIPHER_TAG_BYTES = 16,
    CIPHER_CHUNK_BYTES = 64 * 1024,
};

struct file_cipher; /* encrypts or decrypts the chunks of one file, in order */

struct cipher_chunk {
    uint32_t size;
    bool last;
};

/* gives; appends the header of a new file to *out. */
struct file_cipher *file_cipher_create(const struct backup_key *key, const char *name,
                                       struct buf *out);
/* gives *out for reading. ERR_CORRUPT, ERR_UNSUPPORTED (a newer format), ERR_DENIED (wrong key). */
int file_cipher_open(const struct backup_key *key, const char *name,
                     const uint8_t header[CIPHER_HEADER_BYTES], struct file_cipher **out);
void file_cipher_destroy(struct file_cipher *cipher); /* takes; NULL is fine */

/* Appends the next chunk to *out. */
void file_cipher_encrypt(struct file_cipher *cipher, struct bytes data, bool last, struct buf *out);
/* Returns false if the prefix is corrupt. */
bool file_cipher_parse_prefix(const uint8_t prefix[CIPHER_PREFIX_BYTES], struct cipher_chunk *out);
/* Decrypts in place; the tag follows the data. After false, the data must not be used. */
bool file_cipher_decrypt(struct file_cipher *cipher, struct cipher_chunk chunk, uint8_t *data);

/* The size of a file's content: exact if it was never synced, otherwise an upper bound. */
uint64_t file_cipher_content_bytes(uint64_t stored_bytes);

#endif
