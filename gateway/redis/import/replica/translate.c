/* Adapts the commands that only some sources replicate. A replicated command has succeeded, so its
 * conditions can be dropped. */
#include "gateway/redis/import/replica/follower.h"

#include "gateway/redis/commands/arguments.h"

enum { XCLAIM_WORDS = 14 };

static void remove_words(struct request *request, size_t index, size_t count)
{
    request->argc -= count;
    memmove(request->argv + index, request->argv + index + count,
            (request->argc - index) * sizeof(*request->argv));
}

static void drop_conditions(struct request *request, size_t first)
{
    for (size_t i = first; i < request->argc && !argument_is(request->argv[i], "fields");) {
        if (request_has(request, i, " nx xx fnx fxx ")) {
            remove_words(request, i, 1);
        } else if (request_has(request, i, " ifeq ifne ifdeq ifdne ") && i + 1 < request->argc) {
            remove_words(request, i, 2);
        } else {
            i++;
        }
    }
}

static void report_producer(const struct upstream *upstream)
{
    struct import *import = upstream->follower->import;
    import->db = upstream->parsed_db;
    import__report_loss(import, upstream->request->argv[1], IMPORT_LOSS_PARTIAL, RDB_OMISSION_IDMP);
}

/* Removes the options of XADD and XTRIM that do not affect the entries. KEEPREF is the default. */
static void drop_stream_options(struct upstream *upstream)
{
    struct request *request = upstream->request;
    for (size_t i = 2; i < request->argc;) {
        size_t producer_words =
            request_has(request, i, " idmp ") ? 3 : 2 * request_has(request, i, " idmpauto ");
        if (request_has(request, i, " keepref ")) {
            remove_words(request, i, 1);
        } else if (producer_words > 0 && producer_words <= request->argc - i) {
            report_producer(upstream);
            remove_words(request, i, producer_words);
        } else if (request_has(request, i, " maxlen minid limit ") && i + 1 < request->argc) {
            i += request_has(request, i + 1, " = ~ ") ? 3 : 2;
        } else if (request_has(request, i, " nomkstream ")) {
            i++;
        } else {
            return;
        }
    }
}

/* Since Redis 8.4, the options of a command on fields may follow them. This moves them to `first`. */
static void put_fields_last(struct request *request, size_t first)
{
    int64_t count = 0;
    if (first + 1 >= request->argc || !argument_is(request->argv[first], "fields") ||
        !text_to_integer(request->argv[first + 1], &count) || (uint64_t)count > request->argc) {
        return;
    }
    size_t size = 2 + (size_t)count * (request_has(request, 0, " hsetex ") ? 2 : 1);
    for (; first + size < request->argc; first++) {
        struct bytes option = request->argv[first + size];
        memmove(request->argv + first + 1, request->argv + first, size * sizeof(option));
        request->argv[first] = option;
    }
}

/* Rewrites a command of Redis 8 as an older one. False: it has no effect on the target. */
static bool rewrite_as_older(struct upstream *upstream)
{
    struct request *request = upstream->request;
    if (request->argc < 2) {
        return true;
    }
    if (request_has(request, 0, " xidmprecord ")) {
        report_producer(upstream);
    } else if (request_has(request, 0, " delex delifeq ")) {
        request->argv[0] = bytes_of_string("DEL");
        request->argc = 2;
    } else if (request_has(request, 0, " xadd xtrim ")) {
        drop_stream_options(upstream);
    } else if (request_has(request, 0, " hsetex hpexpireat ")) {
        for (size_t i = 2; i < request->argc; i++) {
            if (argument_is(request->argv[i], "fields")) {
                put_fields_last(request, i);
                break;
            }
        }
    } else if (request_has(request, 0, " xdelex ") && request->argc > 4) {
        size_t ids = request_has(request, 2, " keepref ") ? 3 : 2;
        int64_t count = 0;
        if (request_has(request, ids, " ids ") && text_to_integer(request->argv[ids + 1], &count) &&
            (uint64_t)count == request->argc - ids - 2) {
            request->argv[0] = bytes_of_string("XDEL");
            remove_words(request, 2, ids);
        }
    }
    return !request_has(request, 0, " xcfgset xidmprecord ");
}

/* MSETEX count key value ... options. False: it is malformed. */
static bool put_as_sets(struct upstream *upstream)
{
    struct request *request = upstream->request;
    int64_t count = 0;
    if (request->argc < 2 || !text_to_integer(request->argv[1], &count) ||
        (uint64_t)count > (request->argc - 2) / 2) {
        return false;
    }
    size_t options = 2 + 2 * (size_t)count;
    drop_conditions(request, options);
    for (size_t i = 2; i < options; i += 2) {
        batch_begin(&upstream->unit, upstream->parsed_db, 3 + request->argc - options);
        put_sized(&upstream->unit, WORD("SET"));
        put_sized(&upstream->unit, request->argv[i]);
        put_sized(&upstream->unit, request->argv[i + 1]);
        for (size_t k = options; k < request->argc; k++) {
            put_sized(&upstream->unit, request->argv[k]);
        }
    }
    return true;
}

/* Redis 6 replicates TTLs relative to a time that the stream does not show, so the source is asked for
 * the deadline. If the key has been renamed by then, that command asks again. */
static void note_relative_ttl(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    int64_t db = upstream->parsed_db;
    size_t key = 0;
    if (request->argc < 3) {
        return;
    }
    if (request_has(request, 0, " expire pexpire setex psetex restore ") ||
        (request_has(request, 0, " set ") && request->argc > 4) ||
        (request_has(request, 0, " move ") && text_to_integer(request->argv[2], &db))) {
        key = 1;
    } else if (request_has(request, 0, " rename renamenx copy ")) {
        key = 2;
        for (size_t i = 4; i < request->argc; i++) {
            if (request_has(request, i - 1, " db ")) {
                (void)text_to_integer(request->argv[i], &db);
            }
        }
    }
    if (key != 0 && db >= 0 && db < LAYOUT_DATABASES) {
        BATCH_PUT(&upstream->retimed, (uint32_t)db, WORD("PTTL"), request->argv[key]);
    }
}

void upstream_translate(struct upstream *upstream)
{
    struct request *request = upstream->request;
    const struct bytes *argv = request->argv;
    if (!rewrite_as_older(upstream) ||
        (request_has(request, 0, " msetex ") && put_as_sets(upstream))) {
        return;
    }
    if (request_has(request, 0, " set hsetex ")) {
        drop_conditions(request, request_has(request, 0, " set ") ? 3 : 2);
    }
    batch_put(&upstream->unit, upstream->parsed_db, argv, request->argc);
    if (!upstream->predates_redis_7) {
        return;
    }
    note_relative_ttl(upstream);
    /* Redis 6 also claims deleted entries: key group consumer 0 ID TIME ms RETRYCOUNT count ... */
    if (request_has(request, 0, " xclaim ") && request->argc == XCLAIM_WORDS) {
        BATCH_PUT(&upstream->unit, upstream->parsed_db, WORD("IMPORT"), WORD("PENDING"), argv[1],
                  argv[2], argv[3], argv[5], argv[7], argv[9]);
    }
}

/* Reads the deadlines of the first keys that are in one database. */
static void read_deadlines(struct remote *remote, struct reader *keys, struct buf *out)
{
    struct reader rest = *keys;
    const uint32_t db = batch_next(&rest).db;
    size_t count = 0;
    remote_require_db(remote, db);
    for (rest = *keys; reader_left(&rest) > 0; count++) {
        struct batch_command query = batch_next(&rest);
        if (query.db != db) {
            break;
        }
        remote_send(remote, "TIME");
        remote_send(remote, "PTTL %b", BINARY(query.words[1]));
    }
    for (; count > 0; count--) {
        struct bytes key = batch_next(keys).words[1];
        int64_t deadline_ms = remote_read_time_ms(remote);
        int64_t ttl_ms = remote_read_as(remote, REDIS_REPLY_INTEGER)->integer;
        if (ttl_ms >= 0 && !__builtin_add_overflow(deadline_ms, ttl_ms, &deadline_ms)) {
            BATCH_PUT(out, db, WORD("PEXPIREAT"), key, NUMBER(deadline_ms), WORD("XX"));
        }
    }
}

void upstream_read_deadlines(struct upstream *upstream, struct buf *out)
{
    for (struct reader keys = reader_of(buf_view(&upstream->retimed)); reader_left(&keys) > 0;) {
        read_deadlines(upstream->source->remote, &keys, out);
    }
}

bool request_has(const struct request *request, size_t index, const char *words)
{
    return word_is_in(request->argv[index], words);
}
