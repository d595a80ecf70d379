/* See backup_key.h.
 *
 * The file may have white space, quotes, # comments, Windows line endings, or UTF-16 with a byte
 * order mark. */
#include "backup/storage/backup_key.h"

#include "base/flags/secrets.h"
#include "base/text/text_file.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FILE_BYTES_MAX = 16 * 1024, BASE64_DIGITS = 43 };

static bool parse_raw(struct bytes content, struct backup_key *out)
{
    if (content.size < BACKUP_KEY_BYTES) {
        return false;
    }
    struct bytes rest = bytes_of(content.data + BACKUP_KEY_BYTES, content.size - BACKUP_KEY_BYTES);
    bool binary = false;
    for (size_t i = 0; i < BACKUP_KEY_BYTES; i++) {
        uint8_t byte = content.data[i];
        binary =
            binary || byte > '~' || (byte < ' ' && byte != '\n' && byte != '\r' && byte != '\t');
    }
    memcpy(out->bytes, content.data, BACKUP_KEY_BYTES);
    return binary && (rest.size == 0 || bytes_equal(rest, bytes_of_string("\n")) ||
                      bytes_equal(rest, bytes_of_string("\r\n")));
}

/* Removes comments, white space and quotes. */
static void strip(char *text)
{
    char *end = text;
    bool comment = false;
    for (; *text != '\0'; text++) {
        comment = *text == '#' || (comment && *text != '\n');
        if (!comment && strchr(" \t\n\"'", *text) == NULL) {
            *end++ = *text;
        }
    }
    *end = '\0';
}

static bool parse_hex(const char *text, struct backup_key *out)
{
    size_t size = 0;
    return OPENSSL_hexstr2buf_ex(out->bytes, sizeof(out->bytes), &size, text, ':') == 1 &&
           size == sizeof(out->bytes);
}

/* Accepts both alphabets of RFC 4648, with or without padding. */
static bool parse_base64(const char *text, struct backup_key *out)
{
    uint8_t digits[BASE64_DIGITS + 1];
    uint8_t decoded[BACKUP_KEY_BYTES + 1];
    if (strcspn(text, "=") != BASE64_DIGITS || strlen(text) > sizeof(digits) ||
        text[strspn(text, "0123456789abcdefABCDEF")] == '\0' /* part of a hexadecimal key */) {
        return false;
    }
    for (size_t i = 0; i < BASE64_DIGITS; i++) {
        digits[i] = (uint8_t)(text[i] == '-' ? '+' : text[i] == '_' ? '/' : text[i]);
    }
    digits[BASE64_DIGITS] = '=';
    bool good = EVP_DecodeBlock(decoded, digits, sizeof(digits)) >= BACKUP_KEY_BYTES;
    if (good) {
        memcpy(out->bytes, decoded, sizeof(out->bytes));
    }
    OPENSSL_cleanse(digits, sizeof(digits));
    OPENSSL_cleanse(decoded, sizeof(decoded));
    return good;
}

bool backup_key_parse(struct bytes content, struct backup_key *out)
{
    struct buf decoded = {0};
    (void)text_file_decode(content, &decoded); /* a raw key is not text */
    char *text = (char *)decoded.data;
    strip(text);
    bool good = parse_hex(text, out) || parse_base64(text, out) || parse_raw(content, out);
    OPENSSL_cleanse(text, decoded.size);
    buf_deinit(&decoded);
    return good;
}

bool backup_key_read(const char *path, struct backup_key *out, char *why, size_t why_size)
{
    struct buf content = {0};
    int error = text_file_read_bytes(path, FILE_BYTES_MAX, &content);
    bool good = error == 0 && backup_key_parse(buf_view(&content), out);
    if (error != 0) {
        (void)snprintf(why, why_size, "cannot read the key file '%s': %s", secret_hide_path(path),
                       strerror(error));
    } else if (!good) {
        (void)snprintf(why, why_size,
                       "the key file '%s' is %s: expected one 256-bit key in hexadecimal, base64 "
                       "or raw form. 'openssl rand -hex 32' generates a new key",
                       path, content.size == 0 ? "empty" : "invalid");
    }
    if (content.size > 0) {
        OPENSSL_cleanse(content.data, content.size);
    }
    buf_deinit(&content);
    return good;
}
