/* Requests to a bucket over libcurl, which signs them (AWS Signature Version 4, with the sum of what is sent). Each is
 * tried again when the server was not reached, was too busy or failed. One thread a client. */
#ifndef CLIENT_CTL_BACKUP_S3_CLIENT_H
#define CLIENT_CTL_BACKUP_S3_CLIENT_H

#include "base/bytes.h"
#include "backup/storage/s3_access.h"

struct s3_client;

struct s3_request {
    const char *method;
    const char *key;   /* of an object; "": the bucket itself */
    const char *query; /* "a=1&b=2": sorted, and encoded by s3_encode; "": none */
    struct bytes body;
    uint64_t range_from,
        range_bytes; /* only these of an object; range_bytes 0: all that there is */
};

struct s3_reply { /* zeroed before the first use; may be used again */
    long status;  /* of HTTP; 0: there was no answer */
    struct buf body;
    char etag[128];
    uint64_t total_bytes; /* of an object that was asked for by range */
    char why[512];        /* for people, if it failed */
};

/* takes `access`. Path-style: <endpoint>/<bucket>/<key>. */
struct s3_client *s3_client_create(struct s3_access *access, const char *bucket);
void s3_client_destroy(struct s3_client *client); /* takes */
/* True: the server did it. Otherwise reply->why, and reply->status with the last answer. */
bool s3_client_call(struct s3_client *client, const struct s3_request *request,
                    struct s3_reply *reply);
void s3_reply_deinit(struct s3_reply *reply);
/* Appends `text` as it has to stand in a path or, with `slashes` false, in a query. */
void s3_encode(struct buf *out, const char *text, bool slashes);

#endif
