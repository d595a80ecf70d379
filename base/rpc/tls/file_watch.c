/* See file_watch.h. */
#include "base/rpc/tls/file_watch.h"

#include "base/assert.h"
#include "base/vfs/vfs.h"

#include <string.h>

static void wipe(struct buf *text)
{
    if (text->data != NULL) {
        explicit_bzero(text->data, text->capacity);
    }
    buf_deinit(text);
}

/* Allocates once, because growing the buffer would leave a copy of a key in freed memory. */
static void set(struct buf *text, struct bytes contents)
{
    wipe(text);
    buf_reserve(text, contents.size + 1)[contents.size] = '\0';
    buf_append_bytes(text, contents);
}

static void read_file(const char *path, struct buf *text, struct tls_texts *texts)
{
    struct buf contents = {0};
    int error = path != NULL ? vfs_read_all(vfs_system(), path, TLS_FILE_BYTES_MAX, &contents) : 0;
    if (error != 0 && texts->error == 0) {
        texts->error = error;
        texts->failed_path = path;
    }
    set(text, buf_view(&contents));
    wipe(&contents);
}

int tls_texts_read(const struct rpc_tls_files *files, struct tls_texts *texts)
{
    tls_texts_deinit(texts);
    read_file(files->ca, &texts->ca, texts);
    read_file(files->certificate, &texts->certificate, texts);
    read_file(files->key, &texts->key, texts);
    return texts->error;
}

void tls_texts_set(struct tls_texts *texts, const struct rpc_tls *pem)
{
    tls_texts_deinit(texts);
    set(&texts->ca, bytes_of_string(pem->ca_pem));
    set(&texts->certificate, bytes_of_string(pem->certificate_pem));
    set(&texts->key, bytes_of_string(pem->key_pem));
}

struct rpc_tls tls_texts_view(const struct tls_texts *texts)
{
    return (struct rpc_tls){(const char *)texts->ca.data, (const char *)texts->certificate.data,
                            (const char *)texts->key.data};
}

void tls_texts_deinit(struct tls_texts *texts)
{
    wipe(&texts->ca);
    wipe(&texts->certificate);
    wipe(&texts->key);
    *texts = (struct tls_texts){0};
}

static bool equal(const struct tls_texts *a, const struct tls_texts *b)
{
    return bytes_equal(buf_view(&a->ca), buf_view(&b->ca)) &&
           bytes_equal(buf_view(&a->certificate), buf_view(&b->certificate)) &&
           bytes_equal(buf_view(&a->key), buf_view(&b->key));
}

bool tls_watch_poll(struct tls_watch *watch, const struct rpc_tls_files *files)
{
    struct tls_texts found = {0};
    (void)tls_texts_read(files, &found);
    bool changed = !equal(&found, &watch->seen);
    tls_texts_deinit(&watch->seen);
    watch->seen = found;
    return changed;
}

bool tls_watch_is_current(const struct tls_watch *watch)
{
    return watch->seen.error == 0 && watch->accepted.key.data != NULL &&
           equal(&watch->seen, &watch->accepted);
}

void tls_watch_accept(struct tls_watch *watch)
{
    ASSERT_CMP(watch->seen.error, ==, 0);
    set(&watch->accepted.ca, buf_view(&watch->seen.ca));
    set(&watch->accepted.certificate, buf_view(&watch->seen.certificate));
    set(&watch->accepted.key, buf_view(&watch->seen.key));
}

void tls_watch_deinit(struct tls_watch *watch)
{
    tls_texts_deinit(&watch->seen);
    tls_texts_deinit(&watch->accepted);
}
