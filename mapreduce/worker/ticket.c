/* See ticket.h. */
#include "mapreduce/worker/ticket.h"

#include "base/assert.h"

#include <openssl/rand.h>
#include <openssl/sha.h>
#include <stdint.h>
#include <string.h>

static void write_digits(const uint8_t *bytes, char *out)
{
    for (size_t i = 0; i < TICKET_DIGITS; i++) {
        out[i] = "0123456789abcdef"[i % 2 == 0 ? bytes[i / 2] >> 4 : bytes[i / 2] & 15];
    }
}

static void write_attempt(const char *ticket, char *out)
{
    uint8_t hash[SHA256_DIGEST_LENGTH];
    (void)SHA256((const uint8_t *)ticket, TICKET_DIGITS, hash);
    write_digits(hash, out);
}

void ticket_create(char ticket[TICKET_DIGITS + 1], char attempt[TICKET_DIGITS + 1])
{
    uint8_t secret[TICKET_DIGITS / 2];
    int drawn = RAND_bytes(secret, sizeof(secret));
    ASSERT(drawn == 1);
    write_digits(secret, ticket);
    write_attempt(ticket, attempt);
    ticket[TICKET_DIGITS] = attempt[TICKET_DIGITS] = '\0';
}

bool ticket_redeem(char *name)
{
    char *end = strrchr(name, '-');
    if (end == NULL || end - name < TICKET_DIGITS) {
        return false;
    }
    write_attempt(end - TICKET_DIGITS, end - TICKET_DIGITS);
    return true;
}
