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

/* Valkey's MSETEX count key value ... options. False: it is malformed. */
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
    if (request_has(request, 0, " msetex ") && put_as_sets(upstream)) {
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

void upstream_read_deadlines(struct upstream *upstream, struct buf *out)
{
    struct remote *remote = upstream->source->remote;
    for (struct reader keys = reader_of(buf_view(&upstream->retimed)); reader_left(&keys) > 0;) {
        struct batch_command query = batch_next(&keys);
        remote_send(remote, "SELECT %u", query.db);
        remote_send(remote, "TIME");
        remote_send(remote, "PTTL %b", BINARY(query.words[1]));
    }
    for (struct reader keys = reader_of(buf_view(&upstream->retimed)); reader_left(&keys) > 0;) {
        struct batch_command query = batch_next(&keys);
        remote_read_as(remote, REDIS_REPLY_STATUS);
        int64_t deadline_ms = remote_read_time_ms(remote);
        int64_t ttl_ms = remote_read_as(remote, REDIS_REPLY_INTEGER)->integer;
        if (ttl_ms >= 0 && !__builtin_add_overflow(deadline_ms, ttl_ms, &deadline_ms)) {
            BATCH_PUT(out, query.db, WORD("PEXPIREAT"), query.words[1], NUMBER(deadline_ms),
                      WORD("XX"));
        }
    }
}

bool request_has(const struct request *request, size_t index, const char *words)
{
    char word[32];
    struct bytes text = request->argv[index];
    if (text.size + 3 > sizeof(word) || memchr(text.data, '\0', text.size) != NULL) {
        return false;
    }
    word[0] = ' ';
    memcpy(mempcpy(word + 1, text.data, text.size), " ", 2);
    return strcasestr(words, word) != NULL;
}
