/* See certificate.h. */
#include "server/auth/certificate.h"

#include "base/crc32c.h"
#include "base/vfs/vfs.h"
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { PEM_BYTES_MAX = 1024 * 1024, CACHE_SETS = 512, CACHE_WAYS = 4 };

static bool read_id(const X509 *x509, struct certificate_id *out)
{
    BIGNUM *number = ASN1_INTEGER_to_BN(X509_get0_serialNumber(x509), NULL);
    char *digits = number != NULL ? BN_bn2hex(number) : NULL;
    unsigned size = 0;
    /* Some CAs issue negative serial numbers. */
    bool valid = digits != NULL && certificate_id_of_serial(digits + (digits[0] == '-'), out) &&
                 X509_pubkey_digest(x509, EVP_sha256(), out->key_hash, &size) == 1;
    out->has_key = true;
    OPENSSL_free(digits);
    BN_free(number);
    return valid;
}

bool certificate_parse(struct bytes pem, struct certificate *out)
{
    BIO *input = pem.size <= PEM_BYTES_MAX ? BIO_new_mem_buf(pem.data, (int)pem.size) : NULL;
    X509 *x509 = input != NULL ? PEM_read_bio_X509(input, NULL, NULL, NULL) : NULL;
    struct tm not_after = {0};
    bool valid = x509 != NULL && read_id(x509, &out->id) &&
                 ASN1_TIME_to_tm(X509_get0_notAfter(x509), &not_after) == 1;
    if (valid) {
        time_t seconds = timegm(&not_after);
        out->expires_ms = seconds > 0 ? (uint64_t)seconds * 1000 : 1;
        out->is_ca = X509_check_ca(x509) != 0;
    }
    X509_free(x509);
    BIO_free(input);
    ERR_clear_error(); /* gRPC shares this thread's error queue */
    return valid;
}

int certificate_read(const char *path, struct certificate *out)
{
    struct buf pem = {0};
    int error = vfs_read_all(vfs_system(), path, PEM_BYTES_MAX, &pem);
    if (error == 0 && !certificate_parse(buf_view(&pem), out)) {
        error = ERR_INVALID;
    }
    buf_deinit(&pem);
    return error;
}

struct entry {
    char *pem; /* NULL: unused */
    struct certificate certificate;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct entry sets[CACHE_SETS][CACHE_WAYS]; /* each set has its newest entry first */

bool certificate_cache_parse(const char *pem, struct certificate *out)
{
    struct bytes text = bytes_of_string(pem);
    struct entry *set = sets[crc32c_extend(0, text.data, text.size) % CACHE_SETS];
    pthread_mutex_lock(&mutex);
    for (size_t way = 0; way < CACHE_WAYS; way++) {
        if (set[way].pem != NULL && strcmp(set[way].pem, pem) == 0) {
            *out = set[way].certificate;
            pthread_mutex_unlock(&mutex);
            return true;
        }
    }
    pthread_mutex_unlock(&mutex);
    if (!certificate_parse(text, out)) {
        return false;
    }
    pthread_mutex_lock(&mutex);
    free(set[CACHE_WAYS - 1].pem);
    memmove(&set[1], &set[0], (CACHE_WAYS - 1) * sizeof(*set));
    set[0] = (struct entry){.pem = mem_strdup(pem), .certificate = *out};
    pthread_mutex_unlock(&mutex);
    return true;
}
