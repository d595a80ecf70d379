/* Signed requests to a bucket. Transient errors are retried (s3_http.h). Credentials are renewed
 * before they expire, and when the server rejects them. One thread uses a client at a time. */
#ifndef CLIENT_CTL_BACKUP_S3_CLIENT_H
#define CLIENT_CTL_BACKUP_S3_CLIENT_H

#include "base/bytes.h"
#include "backup/storage/s3_access.h"
#include "backup/storage/s3_http.h"

struct s3_client;

struct s3_request {
    const char *method;
    const char *key;   /* of an object; "": the bucket itself */
    const char *query; /* "a=1&b=2": sorted, and encoded by s3_encode; "": none */
    struct bytes body;
    /* Fails with status 412 unless the object has this ETag. "": it must be absent; NULL: any. */
    const char *if_etag;
    uint64_t range_from,
        range_bytes; /* only these of an object; range_bytes 0: all that there is */
};

/* takes `access`. */
struct s3_client *s3_client_create(struct s3_access *access, const char *bucket);
void s3_client_destroy(struct s3_client *client); /* takes */
/* True: the server did it. Otherwise reply->why, and reply->status with the last answer. */
bool s3_client_call(struct s3_client *client, const struct s3_request *request,
                    struct s3_reply *reply);

#endif
