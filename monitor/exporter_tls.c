/* See exporter_tls.h. A pair that was used once is kept until the end, since a handshake may still
 * need it; there are as many as the certificate was renewed times. */
#include "monitor/exporter_tls.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/log.h"
#include "base/vfs/vfs.h"

#include <gnutls/abstract.h>
#include <gnutls/gnutls.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { FILE_BYTES_MAX = 1024 * 1024, CHAIN_MAX = 16, KEY_ID_BYTES_MAX = 64 };

struct pair {
    struct pair *former;
    struct buf certificate; /* as the files had them */
    struct buf key;
    unsigned chain_count;
    gnutls_pcert_st chain[CHAIN_MAX];
    gnutls_privkey_t private_key;
};

static struct exporter_tls paths;
static struct pair *newest; /* NULL: not open */

static void pair_free(struct pair *pair)
{
    for (unsigned i = 0; i < pair->chain_count; i++) {
        gnutls_pcert_deinit(&pair->chain[i]);
    }
    if (pair->private_key != NULL) {
        gnutls_privkey_deinit(pair->private_key);
    }
    if (pair->key.data != NULL) {
        explicit_bzero(pair->key.data, pair->key.size);
    }
    buf_deinit(&pair->key);
    buf_deinit(&pair->certificate);
    free(pair);
}

static bool fits(const struct pair *pair)
{
    uint8_t ids[2][KEY_ID_BYTES_MAX] = {{0}};
    size_t sizes[2] = {KEY_ID_BYTES_MAX, KEY_ID_BYTES_MAX};
    gnutls_pubkey_t own = NULL;
    bool same = gnutls_pubkey_init(&own) == 0 &&
                gnutls_pubkey_import_privkey(own, pair->private_key, 0, 0) == 0 &&
                gnutls_pubkey_get_key_id(own, 0, ids[0], &sizes[0]) == 0 &&
                gnutls_pubkey_get_key_id(pair->chain[0].pubkey, 0, ids[1], &sizes[1]) == 0 &&
                sizes[0] == sizes[1] && memcmp(ids[0], ids[1], sizes[0]) == 0;
    gnutls_pubkey_deinit(own);
    return same;
}

static gnutls_datum_t datum_of(const struct buf *bytes)
{
    return (gnutls_datum_t){.data = bytes->data, .size = (unsigned)bytes->size};
}

static bool parse(struct pair *pair)
{
    const gnutls_datum_t certificate = datum_of(&pair->certificate);
    const gnutls_datum_t key = datum_of(&pair->key);
    unsigned count = CHAIN_MAX;
    if (gnutls_pcert_list_import_x509_raw(pair->chain, &count, &certificate, GNUTLS_X509_FMT_PEM,
                                          0) != 0) {
        return false;
    }
    pair->chain_count = count;
    return count > 0 && gnutls_privkey_init(&pair->private_key) == 0 &&
           gnutls_privkey_import_x509_raw(pair->private_key, &key, GNUTLS_X509_FMT_PEM, NULL, 0) ==
               0 &&
           fits(pair);
}

/* Makes what the files have the newest pair, if it is another one that can be used. */
static int look(void)
{
    struct pair *pair = mem_calloc(1, sizeof(*pair));
    int error = vfs_read_all(vfs_system(), paths.certificate, FILE_BYTES_MAX, &pair->certificate);
    error = error != 0 ? error : vfs_read_all(vfs_system(), paths.key, FILE_BYTES_MAX, &pair->key);
    bool known = error == 0 && newest != NULL &&
                 bytes_equal(buf_view(&pair->certificate), buf_view(&newest->certificate)) &&
                 bytes_equal(buf_view(&pair->key), buf_view(&newest->key));
    if (error == 0 && !known && !parse(pair)) {
        error = ERR_INVALID;
    }
    if (error != 0 || known) {
        pair_free(pair);
        return error;
    }
    pair->former = newest;
    newest = pair;
    return 0;
}

static int choose(gnutls_session_t session, const gnutls_datum_t *authorities, int authority_count,
                  const gnutls_pk_algorithm_t *algorithms, int algorithm_count,
                  gnutls_pcert_st **chain, unsigned *chain_count, gnutls_privkey_t *key)
{
    (void)session;
    (void)authorities;
    (void)authority_count;
    (void)algorithms;
    (void)algorithm_count;
    int error = look();
    if (error != 0) {
        LOG_DBG("metrics.tls_not_renewed", "error=%s",
                err_name(error)); /* tls.not_renewed tells it */
    }
    *chain = newest->chain;
    *chain_count = newest->chain_count;
    *key = newest->private_key;
    return 0;
}

void *exporter_tls_callback(void)
{
    gnutls_certificate_retrieve_function2 *function = choose;
    return (void *)(uintptr_t)function;
}

int exporter_tls_open(const struct exporter_tls *files)
{
    ASSERT(newest == NULL);
    paths = *files;
    return look();
}

void exporter_tls_close(void)
{
    while (newest != NULL) {
        struct pair *pair = newest;
        newest = pair->former;
        pair_free(pair);
    }
}
