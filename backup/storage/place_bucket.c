/* A prefix in a bucket of an S3 server as a place for backups: see place.h.
 *
 * A file is written in parts, of which one is in memory, and is there when the last one is. Nobody can be kept out, so
 * each backup has a folder of its own.
 *
 * Each part of an upload (8 MiB) has a SHA-256 checksum, and the Content-MD5 that Object Lock
 * requires. */
#include "backup/storage/place.h"

#include "backup/storage/fence.h"
#include "backup/storage/s3_client.h"
#include "backup/storage/s3_xml.h"
#include "base/assert.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    PART_BYTES_MIN = 8 * 1024 * 1024,  /* the servers' own limit is 5 MiB, and 10,000 parts */
    PARTS_A_SIZE = 1000,               /* then parts are twice as large, */
    PART_BYTES_MAX = 64 * 1024 * 1024, /* up to here: half a terabyte in all */
    /* the first piece of a file; each is twice as large as the one before, */
    READ_BYTES_MIN = 256 * 1024,
    READ_BYTES_MAX = 4 * 1024 * 1024, /* up to here */
};

struct bucket {
    struct place base; /* first */
    struct s3_client *client;
    char *prefix; /* "" or "a/b/" */
    struct s3_reply reply;
};
struct bucket_source {
    struct place_source base;
    char *key;
    uint64_t offset; /* behind what is in `piece` */
    struct buf piece;
    size_t at; /* in it */
    uint64_t piece_bytes;
};
struct bucket_sink {
    struct place_sink base;
    char *key;
    char *upload; /* its id; NULL: no part was sent yet */
    struct buf part;
    uint32_t part_count; /* that were sent */
    struct buf parts;    /* what the last request says of them */
    uint64_t bytes;      /* sent */
};

static struct bucket *bucket_of(struct place *place)
{
    return (struct bucket *)(void *)place;
}

/* gives */
static char *key_of(const struct bucket *bucket, const char *name)
{
    struct buf key = {0};
    buf_printf(&key, "%s%s", bucket->prefix, name);
    buf_append(&key, "", 1);
    return (char *)key.data;
}

static bool call(struct place *place, const struct s3_request *request)
{
    struct bucket *bucket = bucket_of(place);
    bool done = s3_client_call(bucket->client, request, &bucket->reply);
    /* A 404 from a proxy, or for the bucket, does not show that an object is absent. */
    const char *code = bucket->reply.code;
    place->absent = !done && request->key[0] != '\0' && bucket->reply.status == 404 &&
                    (strcmp(code, "NoSuchKey") == 0 || strcmp(code, "NoSuchUpload") == 0);
    return done || place_fail(place, "%s", bucket->reply.why);
}

static bool claim(struct place *place)
{
    place->shared = true;
    return true;
}

/* ---- names ---- */

struct listing {
    size_t prefix_size;
    struct place_names *names; /* without the prefix */
};

static void take_name(void *context, const char *text)
{
    const struct listing *listing = context;
    char *key = s3_xml_decode_key(text);
    /* Some programs create an object for the directory itself. A subdirectory ends in '/' already. */
    if (strlen(key) > listing->prefix_size) {
        place_names_add(listing->names, key + listing->prefix_size, false);
    }
    free(key);
}

static void build_query(struct buf *out, const char *prefix, const char *token)
{
    buf_clear(out);
    if (token != NULL) {
        buf_printf(out, "continuation-token=");
        s3_encode(out, token, false);
        buf_printf(out, "&");
    }
    buf_printf(out, "delimiter=%%2F&encoding-type=url&list-type=2&prefix=");
    s3_encode(out, prefix, false);
    buf_append(out, "", 1);
}

/* Sets *next to the next page's token, or to NULL after the last page. `tokens` has the listing's earlier tokens, and
 * owns this one too. Returns false if the listing cannot be completed. */
static bool find_next_page(struct place *place, struct bytes page, struct place_names *tokens,
                           const char **next)
{
    enum { PAGES_MAX = 20000 }; /* of 1,000 names: six years of journal files */
    char *truncated = s3_xml_text(page, "IsTruncated");
    char *token = s3_xml_text(page, "NextContinuationToken");
    bool has_token = token != NULL && token[0] != '\0';
    bool more = truncated != NULL ? strcasecmp(truncated, "false") != 0 : has_token;
    const char *problem = NULL;
    *next = NULL;
    if (!s3_xml_has(page, "ListBucketResult")) {
        problem = "the response is not a complete ListBucketResult";
    } else if (more && !has_token) {
        problem = "the server truncated it without a continuation token";
    } else if (more && place_names_contain(tokens, token)) {
        problem = "the server repeated a continuation token";
    } else if (more && tokens->count == PAGES_MAX) {
        problem = "the server keeps sending continuation tokens";
    } else if (more) {
        place_names_add(tokens, token, false);
        *next = tokens->items[tokens->count - 1];
    }
    free(token);
    free(truncated);
    return problem == NULL || place_fail(place, "the bucket listing is incomplete: %s", problem);
}

static bool list(struct place *place, const char *folder, struct place_names *out)
{
    struct bucket *bucket = bucket_of(place);
    struct buf query = {0};
    char name[BACKUP_PATH_BYTES_MAX];
    struct place_names tokens = {0};
    const char *token = NULL;
    bool good;
    (void)snprintf(name, sizeof(name), "%s%s", folder, folder[0] != '\0' ? "/" : "");
    char *prefix = key_of(bucket, name);
    place_names_deinit(out);
    do {
        build_query(&query, prefix, token);
        good = call(place, &(struct s3_request){
                               .method = "GET", .key = "", .query = (const char *)query.data});
        if (good) {
            struct bytes text = buf_view(&bucket->reply.body);
            struct listing listing = {.prefix_size = strlen(prefix), .names = out};
            s3_xml_each(text, "Contents/Key", take_name, &listing);
            s3_xml_each(text, "CommonPrefixes/Prefix", take_name, &listing);
            good = find_next_page(place, text, &tokens, &token);
        }
    } while (good && token != NULL);
    place_names_deinit(&tokens);
    free(prefix);
    buf_deinit(&query);
    place_names_sort(out);
    return good;
}

static bool make_folder(struct place *place, const char *folder)
{
    (void)place;
    (void)folder;
    return true; /* it is there with its first file */
}

static bool remove_name(struct place *place, const char *name)
{
    char *key = key_of(bucket_of(place), name);
    bool good = call(place, &(struct s3_request){.method = "DELETE", .key = key, .query = ""});
    free(key);
    return good || place->absent;
}

static void close_place(struct place *place)
{
    struct bucket *bucket = bucket_of(place);
    s3_client_destroy(bucket->client);
    s3_reply_deinit(&bucket->reply);
    free(bucket->prefix);
    free(place->path);
    free(bucket);
}

/* ---- reading ---- */

/* The next piece of the file. */
static bool fetch(struct place *place, struct bucket_source *source)
{
    struct bucket *bucket = bucket_of(place);
    if (!call(place, &(struct s3_request){.method = "GET",
                                          .key = source->key,
                                          .query = "",
                                          .range_from = source->offset,
                                          .range_bytes = source->piece_bytes})) {
        if (bucket->reply.status == 416 && source->offset == 0) {
            return true; /* an empty object has no range */
        }
        return place->absent ? place_fail(place, "the file is missing") : false;
    }
    uint64_t total = bucket->reply.total_bytes;
    uint64_t left = total > source->offset ? total - source->offset : 0;
    uint64_t wanted = left < source->piece_bytes ? left : source->piece_bytes;
    if (bucket->reply.status != 206 || total == 0 || bucket->reply.body.size != wanted ||
        (source->offset > 0 && total != source->base.size)) {
        return place_fail(place, "the server returned the wrong byte range");
    }
    source->base.size = total;
    buf_clear(&source->piece);
    buf_append_bytes(&source->piece, buf_view(&bucket->reply.body));
    source->at = 0;
    source->offset += source->piece.size;
    source->piece_bytes *= source->piece_bytes < READ_BYTES_MAX ? 2 : 1;
    return true;
}

static void read_close(struct place_source *base)
{
    struct bucket_source *source = (struct bucket_source *)(void *)base;
    buf_deinit(&source->piece);
    free(source->key);
    free(source);
}

static struct place_source *read_open(struct place *place, const char *name)
{
    place->read_ahead_bytes = READ_BYTES_MAX;
    struct bucket_source *source = mem_calloc(1, sizeof(*source));
    *source = (struct bucket_source){.base = {.place = place},
                                     .key = key_of(bucket_of(place), name),
                                     .piece_bytes = READ_BYTES_MIN};
    if (!fetch(place, source)) {
        read_close(&source->base);
        return NULL;
    }
    return &source->base;
}

static int64_t read_some(struct place_source *base, void *out, size_t size)
{
    struct bucket_source *source = (struct bucket_source *)(void *)base;
    size_t got = 0;
    while (got < size) {
        size_t there = source->piece.size - source->at;
        if (there == 0 && source->offset == base->size) {
            break;
        }
        if (there == 0 && !fetch(base->place, source)) {
            return -1;
        }
        there = source->piece.size - source->at;
        size_t more = size - got < there ? size - got : there;
        memcpy((uint8_t *)out + got, source->piece.data + source->at, more);
        source->at += more;
        got += more;
    }
    return (int64_t)got;
}

/* ---- writing ---- */

static size_t part_bytes(uint32_t part_count)
{
    size_t bytes = PART_BYTES_MIN;
    for (uint32_t i = PARTS_A_SIZE; i <= part_count && bytes < PART_BYTES_MAX; i += PARTS_A_SIZE) {
        bytes *= 2;
    }
    return bytes;
}

static bool begin_upload(struct place *place, struct bucket_sink *sink)
{
    if (!call(place,
              &(struct s3_request){.method = "POST", .key = sink->key, .query = "uploads="})) {
        return false;
    }
    sink->upload = s3_xml_text(buf_view(&bucket_of(place)->reply.body), "UploadId");
    return sink->upload != NULL || place_fail(place, "the server did not return an upload ID");
}

static bool send_part(struct place *place, struct bucket_sink *sink)
{
    struct bucket *bucket = bucket_of(place);
    struct buf query = {0};
    if (sink->upload == NULL && !begin_upload(place, sink)) {
        return false;
    }
    buf_printf(&query, "partNumber=%u&uploadId=", (unsigned)(sink->part_count + 1));
    s3_encode(&query, sink->upload, false);
    buf_append(&query, "", 1);
    bool good = call(place, &(struct s3_request){.method = "PUT",
                                                 .key = sink->key,
                                                 .query = (const char *)query.data,
                                                 .body = buf_view(&sink->part)});
    buf_deinit(&query);
    if (good) {
        buf_printf(&sink->parts, "<Part><PartNumber>%u</PartNumber><ETag>",
                   (unsigned)++sink->part_count);
        s3_xml_put(&sink->parts, bucket->reply.etag);
        buf_printf(&sink->parts, "</ETag></Part>");
        sink->bytes += sink->part.size;
        buf_clear(&sink->part);
    }
    return good;
}

static struct place_sink *write_open(struct place *place, const char *name)
{
    struct bucket_sink *sink = mem_calloc(1, sizeof(*sink));
    *sink = (struct bucket_sink){.base = {.place = place}, .key = key_of(bucket_of(place), name)};
    return &sink->base;
}

static bool write_bytes(struct place_sink *base, struct bytes bytes)
{
    struct bucket_sink *sink = (struct bucket_sink *)(void *)base;
    while (bytes.size > 0) {
        size_t room = part_bytes(sink->part_count) - sink->part.size;
        size_t taken = bytes.size < room ? bytes.size : room;
        buf_append(&sink->part, bytes.data, taken);
        bytes = bytes_of(bytes.data + taken, bytes.size - taken);
        if (taken == room && !send_part(base->place, sink)) {
            return false;
        }
    }
    return true;
}

/* Whether the file is there, and as long as what was sent: after an answer that got lost, too. */
static bool check_size(struct place *place, const struct bucket_sink *sink)
{
    struct bucket *bucket = bucket_of(place);
    if (!call(place, &(struct s3_request){
                         .method = "GET", .key = sink->key, .query = "", .range_bytes = 1})) {
        return false;
    }
    return bucket->reply.total_bytes == sink->bytes ||
           place_fail(place, "the server stored %llu bytes, but %llu were sent",
                      (unsigned long long)bucket->reply.total_bytes,
                      (unsigned long long)sink->bytes);
}

/* ---- conditional writes, for the fence ---- */

struct object_state {
    char etag[sizeof(((struct s3_reply *)NULL)->etag)]; /* "": the object is absent */
    bool has_content;                                   /* the given one */
};

static bool inspect(struct place *place, const char *key, struct bytes content,
                    struct object_state *out)
{
    const struct s3_reply *reply = &bucket_of(place)->reply;
    const struct s3_request request = {
        .method = "GET", .key = key, .query = "", .range_bytes = content.size + 1};
    *out = (struct object_state){0};
    if (!call(place, &request)) {
        return place->absent;
    }
    memcpy(out->etag, reply->etag, sizeof(out->etag));
    out->has_content = bytes_equal(buf_view(&reply->body), content);
    return true;
}

/* Sends the request that creates an object, provided that the object is still as `before`. */
static bool replace(struct place *place, struct s3_request request,
                    const struct object_state *before)
{
    struct object_state now;
    request.if_etag = before->etag;
    if (call(place, &request)) {
        return true;
    }
    long status = bucket_of(place)->reply.status;
    if ((status != 400 && status != 412 && status != 501) ||
        !inspect(place, request.key, request.body, &now)) {
        return false;
    }
    if (strcmp(now.etag, before->etag) == 0) { /* the server lacks conditional writes */
        request.if_etag = NULL;
        return call(place, &request);
    }
    /* An attempt whose reply was lost may have stored it. end_upload checks a multipart upload. */
    return now.has_content || strcmp(request.method, "POST") == 0 || fence_fail_lost(place);
}

static bool swap_token(struct place *place, const char *from, const char *to)
{
    char *key = key_of(bucket_of(place), JOURNAL_FOLDER "/" FENCE_OBJECT);
    const struct s3_request request = {
        .method = "PUT", .key = key, .query = "", .body = bytes_of_string(to)};
    struct object_state before;
    bool good = from == NULL ? call(place, &request)
                             : inspect(place, key, bytes_of_string(from), &before) &&
                                   (before.has_content || fence_fail_lost(place)) &&
                                   replace(place, request, &before);
    free(key);
    return good;
}

/* ---- completing a file ---- */

/* Sends the request that creates the object. */
static bool publish(struct place *place, const char *key, struct s3_request request)
{
    struct object_state before;
    request.key = key;
    if (place->fence == NULL) {
        return call(place, &request);
    }
    return inspect(place, key, BYTES_EMPTY, &before) && fence_advance(place) &&
           replace(place, request, &before);
}

static bool end_upload(struct place *place, struct bucket_sink *sink)
{
    struct buf query = {0};
    struct buf body = {0};
    buf_printf(&query, "uploadId=");
    s3_encode(&query, sink->upload, false);
    buf_append(&query, "", 1);
    buf_printf(&body, "<CompleteMultipartUpload>");
    buf_append_bytes(&body, buf_view(&sink->parts));
    buf_printf(&body, "</CompleteMultipartUpload>");
    bool good =
        publish(place, sink->key,
                (struct s3_request){
                    .method = "POST", .query = (const char *)query.data, .body = buf_view(&body)});
    /* Asked twice, a server that did it the first time does not know the upload any more. */
    good = (good || place->absent) && check_size(place, sink);
    buf_deinit(&query);
    buf_deinit(&body);
    return good;
}

/* What was sent of a file that will not be there must not stay, and be paid for. */
static void give_up_upload(struct place *place, const struct bucket_sink *sink)
{
    struct bucket *bucket = bucket_of(place);
    struct buf query = {0};
    buf_printf(&query, "uploadId=");
    s3_encode(&query, sink->upload, false);
    buf_append(&query, "", 1);
    (void)s3_client_call(bucket->client,
                         &(struct s3_request){.method = "DELETE",
                                              .key = sink->key,
                                              .query = (const char *)query.data},
                         &bucket->reply);
    buf_deinit(&query);
}

static bool write_close(struct place_sink *base, bool complete)
{
    struct bucket_sink *sink = (struct bucket_sink *)(void *)base;
    struct place *place = base->place;
    bool good = true;
    if (complete && sink->upload == NULL) {
        good = publish(
            place, sink->key,
            (struct s3_request){.method = "PUT", .query = "", .body = buf_view(&sink->part)});
    } else if (complete) {
        good = (sink->part.size == 0 || send_part(place, sink)) && end_upload(place, sink);
    }
    if (sink->upload != NULL && !(complete && good)) {
        give_up_upload(place, sink);
    }
    buf_deinit(&sink->part);
    buf_deinit(&sink->parts);
    free(sink->upload);
    free(sink->key);
    free(sink);
    return good;
}

static bool seal(struct place *place, const char *name, struct bytes bytes)
{
    char *key = key_of(bucket_of(place), name);
    bool good =
        publish(place, key, (struct s3_request){.method = "PUT", .query = "", .body = bytes});
    free(key);
    return good;
}

/* ---- opening ---- */

/* "s3://bucket/a/b" into "bucket" and "a/b/". False: it has no bucket. */
static bool split(const char *path, char **bucket, char **prefix)
{
    const char *name = path + strlen("s3://");
    size_t size = strcspn(name, "/");
    const char *rest = name + size + strspn(name + size, "/");
    size_t rest_size = strlen(rest);
    while (rest_size > 0 && rest[rest_size - 1] == '/') {
        rest_size--;
    }
    if (size == 0) {
        return false;
    }
    *bucket = mem_calloc(size + 1, 1);
    memcpy(*bucket, name, size);
    *prefix = mem_calloc(rest_size + 2, 1);
    memcpy(*prefix, rest, rest_size);
    (*prefix)[rest_size] = rest_size > 0 ? '/' : '\0';
    return true;
}

struct place *place_bucket_open(const struct place_address *address, char *why, size_t why_size)
{
    static const struct place_ops ops = {
        .claim = claim,
        .list = list,
        .make_folder = make_folder,
        .remove = remove_name,
        .read_open = read_open,
        .read = read_some,
        .read_close = read_close,
        .write_open = write_open,
        .write = write_bytes,
        .write_close = write_close,
        .seal = seal,
        .swap_token = swap_token,
        .close = close_place,
    };
    const char *path = address->path;
    struct s3_access access = {0};
    char *name = NULL;
    char *prefix = NULL;
    if (!split(path, &name, &prefix)) {
        (void)snprintf(why, why_size, "%s has no bucket name; use s3://bucket/prefix", path);
        return NULL;
    }
    struct bucket *bucket = NULL;
    if (s3_access_find(address->endpoint, &access, why, why_size)) {
        access.objects_are_encrypted = address->key_file != NULL;
        bucket = mem_calloc(1, sizeof(*bucket));
        bucket->base = (struct place){.ops = &ops, .path = mem_strdup(path)};
        bucket->client = s3_client_create(&access, name);
        bucket->prefix = prefix;
        prefix = NULL;
    }
    s3_access_deinit(&access);
    free(name);
    free(prefix);
    return bucket != NULL ? &bucket->base : NULL;
}
