/* The key that encrypts backups, and its file. */
#ifndef BACKUP_STORAGE_BACKUP_KEY_H
#define BACKUP_STORAGE_BACKUP_KEY_H

#include "base/bytes.h"

enum { BACKUP_KEY_BYTES = 32 };

struct backup_key {
    uint8_t bytes[BACKUP_KEY_BYTES];
};

/* Accepts the key in hexadecimal, in base64 or as raw bytes. In text (text_file.h), white space,
 * quotes and # comments are ignored. Passwords are refused: nothing here slows down guessing. */
bool backup_key_parse(struct bytes content, struct backup_key *out);

/* On failure, `why` names the file but never shows its content. */
bool backup_key_read(const char *path, struct backup_key *out, char *why, size_t why_size);

#endif
