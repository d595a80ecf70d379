/* HTTP requests to S3 and STS over libcurl, and the retry policy for their errors. One thread uses
 * a handle at a time. */
#ifndef BACKUP_STORAGE_S3_HTTP_H
#define BACKUP_STORAGE_S3_HTTP_H

#include "base/bytes.h"

struct s3_http;

struct s3_http_request {
    const char *method;
    const char *url;     /* sent as it is: "." and ".." are valid parts of an object name */
    const char *headers; /* lines that end in '\n' */
    struct bytes body;
    uint64_t range_from;
    uint64_t range_bytes;  /* 0: the whole object */
    const char *ca_bundle; /* NULL: the system's */
    /* What the request or its response holds that must not cross a network in plaintext, for the
     * error message. NULL: nothing. */
    const char *secret;
};

/* Zero it before the first use. It can be reused. */
struct s3_reply {
    long status; /* HTTP status; 0: no complete response */
    struct buf body;
    char etag[128];
    uint64_t total_bytes; /* the object's size, after a range request */
    char code[64];        /* the API's error code, such as "NoSuchKey"; "": none */
    char why[512];        /* the error message */
};
void s3_reply_deinit(struct s3_reply *reply);

enum s3_result { S3_DONE, S3_FAILED, S3_RETRY };

struct s3_http *s3_http_create(void);
void s3_http_destroy(struct s3_http *http); /* takes */
/* Makes one attempt. Redirects are not followed. A request with a secret uses http:// only on
 * loopback, and then without a proxy, unless exposure_is_waived(). */
enum s3_result s3_http_send(struct s3_http *http, const struct s3_http_request *request,
                            struct s3_reply *reply);
/* Waits before the attempt with this index, for about 25 s in total. Returns false when no attempt
 * is left. */
bool s3_http_back_off(uint32_t attempt);

/* Appends `text` percent-encoded for a path or, with `slashes` false, for a query. */
void s3_encode(struct buf *out, const char *text, bool slashes);

#endif
