/* The encryption layer that wraps every place: see place.h, and file_cipher.h for the format.
 *
 * With a key it encrypts every file, and returns only authenticated bytes. Without a key it passes
 * files through, and refuses encrypted ones, so that they are not mistaken for corrupt ones. */
#include "backup/storage/place.h"

#include "backup/storage/file_cipher.h"
#include "base/error.h"
#include <inttypes.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct cipher_place {
    struct place base; /* first */
    struct place_ops ops;
    struct place *inner;
    struct backup_key key;
};
struct cipher_source {
    struct place_source base; /* first */
    struct place_source *inner;
    struct file_cipher *cipher; /* NULL: not encrypted */
    struct buf content;         /* read ahead */
    size_t at;                  /* in `content` */
    bool ended;                 /* the last chunk was read */
};
struct cipher_sink {
    struct place_sink base; /* first */
    struct place_sink *inner;
    struct file_cipher *cipher; /* NULL: not encrypted */
    struct buf content;         /* less than a chunk, not yet encrypted */
    struct buf output;          /* encrypted, not yet written */
};

static struct cipher_place *self(struct place *place)
{
    return (struct cipher_place *)(void *)place;
}

static bool fail(struct place *place, enum place_fault fault, const char *why)
{
    place->absent = false;
    place->fault = fault;
    return place_fail(place, "%s", why);
}

/* Passes on the result of a call to the inner place. */
static bool relay(struct place *place, bool good)
{
    struct place *inner = self(place)->inner;
    if (!good) {
        (void)fail(place, PLACE_FAULT_OTHER, inner->why);
        place->absent = inner->absent;
    }
    inner->absent = false;
    place->shared = inner->shared;
    place->read_ahead_bytes = inner->read_ahead_bytes + CIPHER_CHUNK_BYTES;
    return good;
}

/* ---- names ---- */

static bool claim(struct place *place)
{
    struct place *inner = self(place)->inner;
    return relay(place, inner->ops->claim(inner));
}

static bool list(struct place *place, const char *folder, struct place_names *out)
{
    struct place *inner = self(place)->inner;
    return relay(place, inner->ops->list(inner, folder, out));
}

static bool make_folder(struct place *place, const char *folder)
{
    struct place *inner = self(place)->inner;
    return relay(place, inner->ops->make_folder(inner, folder));
}

static bool remove_name(struct place *place, const char *name)
{
    struct place *inner = self(place)->inner;
    return relay(place, inner->ops->remove(inner, name));
}

static bool swap_token(struct place *place, const char *from, const char *to)
{
    struct place *inner = self(place)->inner;
    return relay(place, inner->ops->swap_token(inner, from, to));
}

/* ---- reading ---- */

static const char modified[] =
    "authentication failed: the encrypted file is corrupt, or was modified or renamed";

static bool fail_truncated(struct cipher_source *source, enum place_fault fault)
{
    char why[128];
    (void)snprintf(why, sizeof(why), "the encrypted data is truncated: the file ends at %" PRIu64,
                   source->inner->size);
    return fail(source->base.place, fault, why);
}

static int64_t read_inner(struct cipher_source *source, void *out, size_t size)
{
    int64_t got = source->inner->place->ops->read(source->inner, out, size);
    (void)relay(source->base.place, got >= 0);
    return got;
}

static bool open_cipher(struct cipher_source *source, const char *name, struct bytes header)
{
    struct place *place = source->base.place;
    if (header.size < CIPHER_HEADER_BYTES) {
        return fail_truncated(source, PLACE_FAULT_TRUNCATED);
    }
    source->base.size = file_cipher_content_bytes(source->inner->size);
    switch (file_cipher_open(&self(place)->key, name, header.data, &source->cipher)) {
    case 0:
        return true;
    case ERR_DENIED:
        return fail(place, PLACE_FAULT_KEY,
                    "wrong key: the file was encrypted with another key; check --key-file");
    case ERR_UNSUPPORTED:
        return fail(place, PLACE_FAULT_OTHER,
                    "the file is encrypted in a newer format; use a newer shardctl");
    default:
        return fail(place, PLACE_FAULT_CORRUPT, modified);
    }
}

static bool read_header(struct cipher_source *source, const char *name)
{
    struct place *place = source->base.place;
    uint8_t data[CIPHER_HEADER_BYTES];
    int64_t got = read_inner(source, data, sizeof(data));
    if (got < 0) {
        return false;
    }
    struct bytes header = bytes_of(data, (size_t)got);
    bool has_magic = bytes_has_prefix(header, bytes_of_string(CIPHER_MAGIC));
    if (!self(place)->base.encrypted) {
        buf_append_bytes(&source->content, header);
        return !has_magic ||
               fail(place, PLACE_FAULT_KEY, "the file is encrypted; pass its key with --key-file");
    }
    /* Every plain file begins like one of these. Anything else is corruption. */
    if (!has_magic && header.size >= CIPHER_MAGIC_BYTES &&
        (data[0] == '{' || bytes_has_prefix(header, bytes_of_string("shkv")))) {
        return fail(place, PLACE_FAULT_KEY,
                    "the file is not encrypted, but a key was given. Plain and encrypted backups "
                    "cannot be mixed: omit --key-file, or use a new destination");
    }
    return open_cipher(source, name, header);
}

static void read_close(struct place_source *base)
{
    struct cipher_source *source = (struct cipher_source *)(void *)base;
    source->inner->place->ops->read_close(source->inner);
    file_cipher_destroy(source->cipher);
    buf_deinit(&source->content);
    free(source);
}

static struct place_source *read_open(struct place *place, const char *name)
{
    struct place *inner = self(place)->inner;
    struct place_source *file = inner->ops->read_open(inner, name);
    if (!relay(place, file != NULL)) {
        return NULL;
    }
    struct cipher_source *source = mem_alloc(sizeof(*source));
    *source = (struct cipher_source){.base = {.place = place, .size = file->size}, .inner = file};
    if (!read_header(source, name)) {
        read_close(&source->base);
        return NULL;
    }
    return &source->base;
}

static bool read_chunk(struct cipher_source *source)
{
    struct place *place = source->base.place;
    uint8_t prefix[CIPHER_PREFIX_BYTES];
    struct cipher_chunk chunk;
    buf_clear(&source->content);
    source->at = 0;
    int64_t got = read_inner(source, prefix, sizeof(prefix));
    if (got < (int64_t)sizeof(prefix)) {
        return got >= 0 &&
               fail_truncated(source, got == 0 ? PLACE_FAULT_UNCLOSED : PLACE_FAULT_TRUNCATED);
    }
    if (!file_cipher_parse_prefix(prefix, &chunk)) {
        return fail(place, PLACE_FAULT_CORRUPT, modified);
    }
    size_t size = (size_t)chunk.size + CIPHER_TAG_BYTES;
    uint8_t *data = buf_reserve(&source->content, size + 1);
    got = read_inner(source, data, size + chunk.last); /* nothing may follow the last chunk */
    if (got < (int64_t)size) {
        return got >= 0 && fail_truncated(source, PLACE_FAULT_TRUNCATED);
    }
    if (got > (int64_t)size || !file_cipher_decrypt(source->cipher, chunk, data)) {
        return fail(place, PLACE_FAULT_CORRUPT, modified);
    }
    source->content.size = chunk.size;
    source->ended = chunk.last;
    return true;
}

static int64_t read_some(struct place_source *base, void *out, size_t size)
{
    struct cipher_source *source = (struct cipher_source *)(void *)base;
    size_t got = 0;
    while (got < size) {
        size_t ready = source->content.size - source->at;
        if (ready > 0) {
            size_t more = size - got < ready ? size - got : ready;
            memcpy((uint8_t *)out + got, source->content.data + source->at, more);
            source->at += more;
            got += more;
        } else if (source->cipher == NULL) {
            int64_t more = read_inner(source, (uint8_t *)out + got, size - got);
            return more < 0 ? more : (int64_t)got + more;
        } else if (source->ended) {
            break;
        } else if (!read_chunk(source)) {
            return -1;
        }
    }
    return (int64_t)got;
}

/* ---- writing ---- */

static struct place_sink *write_open(struct place *place, const char *name)
{
    struct place *inner = self(place)->inner;
    struct place_sink *file = inner->ops->write_open(inner, name);
    if (!relay(place, file != NULL)) {
        return NULL;
    }
    struct cipher_sink *sink = mem_alloc(sizeof(*sink));
    *sink = (struct cipher_sink){.base = {.place = place}, .inner = file};
    if (self(place)->base.encrypted) {
        sink->cipher = file_cipher_create(&self(place)->key, name, &sink->output);
    }
    return &sink->base;
}

static bool write_inner(struct cipher_sink *sink, struct bytes bytes)
{
    return relay(sink->base.place, sink->inner->place->ops->write(sink->inner, bytes));
}

static bool write_chunk(struct cipher_sink *sink, bool last)
{
    file_cipher_encrypt(sink->cipher, buf_view(&sink->content), last, &sink->output);
    bool good = write_inner(sink, buf_view(&sink->output));
    buf_clear(&sink->content);
    buf_clear(&sink->output);
    return good;
}

static bool write_bytes(struct place_sink *base, struct bytes bytes)
{
    struct cipher_sink *sink = (struct cipher_sink *)(void *)base;
    if (sink->cipher == NULL) {
        return write_inner(sink, bytes);
    }
    while (bytes.size > 0) {
        size_t space = CIPHER_CHUNK_BYTES - sink->content.size;
        size_t taken = bytes.size < space ? bytes.size : space;
        buf_append(&sink->content, bytes.data, taken);
        bytes = bytes_of(bytes.data + taken, bytes.size - taken);
        if (taken == space && !write_chunk(sink, false)) {
            return false;
        }
    }
    return true;
}

static bool sync_file(struct place_sink *base)
{
    struct cipher_sink *sink = (struct cipher_sink *)(void *)base;
    return (sink->content.size == 0 || write_chunk(sink, false)) &&
           relay(base->place, sink->inner->place->ops->sync(sink->inner));
}

static bool finish(struct place_sink *base, bool complete, bool leave)
{
    struct cipher_sink *sink = (struct cipher_sink *)(void *)base;
    const struct place_ops *ops = sink->inner->place->ops;
    bool good = !complete || sink->cipher == NULL || write_chunk(sink, true);
    bool closed = good && leave ? ops->write_leave(sink->inner)
                                : ops->write_close(sink->inner, complete && good);
    good = good && relay(base->place, closed);
    file_cipher_destroy(sink->cipher);
    buf_deinit(&sink->content);
    buf_deinit(&sink->output);
    free(sink);
    return good;
}

static bool write_close(struct place_sink *base, bool complete)
{
    return finish(base, complete, false);
}

static bool write_leave(struct place_sink *base)
{
    return finish(base, true, true);
}

static bool seal(struct place *place, const char *name, struct bytes bytes)
{
    struct place *inner = self(place)->inner;
    struct buf output = {0};
    if (self(place)->base.encrypted) {
        struct file_cipher *cipher = file_cipher_create(&self(place)->key, name, &output);
        while (bytes.size >= CIPHER_CHUNK_BYTES) {
            file_cipher_encrypt(cipher, bytes_of(bytes.data, CIPHER_CHUNK_BYTES), false, &output);
            bytes = bytes_of(bytes.data + CIPHER_CHUNK_BYTES, bytes.size - CIPHER_CHUNK_BYTES);
        }
        file_cipher_encrypt(cipher, bytes, true, &output);
        file_cipher_destroy(cipher);
        bytes = buf_view(&output);
    }
    bool good = relay(place, inner->ops->seal(inner, name, bytes));
    buf_deinit(&output);
    return good;
}

/* ---- opening ---- */

static void close_place(struct place *place)
{
    place_close(self(place)->inner);
    OPENSSL_cleanse(&self(place)->key, sizeof(struct backup_key));
    free(place);
}

struct place *place_cipher_open(struct place *inner, const char *key_file, char *why,
                                size_t why_size)
{
    struct cipher_place *place = mem_calloc(1, sizeof(*place));
    place->base = (struct place){.ops = &place->ops, .path = inner->path};
    place->ops = (struct place_ops){
        .claim = claim,
        .list = list,
        .make_folder = make_folder,
        .remove = remove_name,
        .read_open = read_open,
        .read = read_some,
        .read_close = read_close,
        .write_open = write_open,
        .write = write_bytes,
        .sync = inner->ops->sync != NULL ? sync_file : NULL,
        .write_close = write_close,
        .write_leave = inner->ops->write_leave != NULL ? write_leave : NULL,
        .seal = seal,
        .swap_token = swap_token,
        .close = close_place,
    };
    place->base.fence = inner->fence;
    place->inner = inner;
    place->base.encrypted = key_file != NULL;
    if (key_file != NULL && !backup_key_read(key_file, &place->key, why, why_size)) {
        close_place(&place->base);
        return NULL;
    }
    return &place->base;
}
