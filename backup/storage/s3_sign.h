/* AWS Signature Version 4 for S3. Pure.
 *
 * CURLOPT_AWS_SIGV4 is not used: libcurl 8.14 refuses it together with CURLOPT_PATH_AS_IS, and
 * without that option libcurl removes "." and ".." from object names. */
#ifndef BACKUP_STORAGE_S3_SIGN_H
#define BACKUP_STORAGE_S3_SIGN_H

#include "backup/storage/s3_credentials.h"
#include "base/bytes.h"
#include <time.h>

struct s3_sign_request {
    const char *method;
    const char *host;  /* with the port, if the URL has one */
    const char *path;  /* encoded by s3_encode */
    const char *query; /* encoded, and sorted by name */
    struct bytes body;
    const char *region;
    time_t time;
};

/* Appends the signed headers and Authorization, as lines that end in '\n'. A PUT also gets
 * Content-MD5, which buckets with Object Lock require. */
void s3_sign(const struct s3_sign_request *request, const struct s3_credentials *credentials,
             struct buf *headers);

#endif
