/* Produces an RDB file from one snapshot of what a user may read, in bounded memory. */
#ifndef REDIS_EXPORT_EXPORT_H
#define REDIS_EXPORT_EXPORT_H

#include "gateway/redis/commands/session.h"

enum export_format {
    EXPORT_AUTO, /* the first of the next two that can hold the data */
    EXPORT_REDIS_7_0,
    EXPORT_REDIS_7_4,
    EXPORT_VALKEY_9,
    EXPORT_WITHOUT_FIELD_TTLS,
};
/* In that order. */
#define EXPORT_FORMATS "auto, redis-7.0, redis-7.4, valkey-9 or no-field-ttls"
bool export_format_parse(struct bytes name, enum export_format *out);

/* Starts the warning about conflicting libraries. It is no error, or any user could prevent an
 * administrator's export. */
#define EXPORT_LACKS_LIBRARIES "the file lacks private libraries"
/* Starts the warning about other users' libraries. */
#define EXPORT_SHARES_LIBRARIES "the file has private libraries of other users"

struct export_request {
    struct session *session;
    enum export_format format;
    struct bytes prefix; /* of the keys */
    bool only_functions;
    bool own_functions; /* only the libraries that the user can call */

    /* May suspend. Empty `bytes` are a sign of life. False: the client no longer reads. */
    bool (*send)(void *context, struct bytes bytes);
    /* Optional: gets the file's size before its first byte, which costs another pass. */
    void (*announce)(void *context, uint64_t size);
    /* Reports what the file lacks, or which servers cannot load it. */
    void (*warn)(void *context, const char *text);
    void *context;
};

/* Suspends. False: the file is incomplete, and `error` is a Redis error. */
bool export_run(const struct export_request *request, uint64_t *key_count,
                char error[STORE_ERROR_BYTES]);

#endif
