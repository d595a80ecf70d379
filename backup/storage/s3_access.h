/* The endpoint and credentials of a bucket, from the AWS environment variables and profile files. */
#ifndef CLIENT_CTL_BACKUP_S3_ACCESS_H
#define CLIENT_CTL_BACKUP_S3_ACCESS_H

#include "backup/storage/s3_credentials.h"
#include "base/bytes.h"

enum s3_addressing {
    S3_ADDRESSING_PATH,    /* https://host/bucket/key */
    S3_ADDRESSING_VIRTUAL, /* https://bucket.host/key */
    S3_ADDRESSING_AUTO,    /* virtual for AWS, path for other servers */
};

/* Strings are given; NULL: there is none. */
struct s3_access {
    char *endpoint; /* "https://s3.example.org:9000", without a '/' at the end */
    char *region;
    char *sts_endpoint;
    enum s3_addressing addressing;
    struct s3_credentials credentials;
    char *ca_bundle; /* whom to trust; NULL: whom the system trusts */
    bool objects_are_encrypted; /* set by the caller of s3_access_find */
};

/* The endpoint: `endpoint` if it is not NULL, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or `endpoint_url` of the config
 * file. There is no other default, so that nothing goes to a place that nobody named.
 *
 * The STS endpoint: AWS_ENDPOINT_URL_STS, AWS_ENDPOINT_URL or `endpoint_url`. It defaults to the region's only if
 * the bucket is at AWS, so that a token for another service is never sent there.
 *
 * The addressing style: AWS_S3_ADDRESSING_STYLE, the profile's `addressing_style`, or path.
 *
 * The region: AWS_REGION, AWS_DEFAULT_REGION, the profile's, or us-east-1, which servers without regions want.
 *
 * False: something is missing, and `why` says what would be right. In any case s3_access_deinit. */
bool s3_access_find(const char *endpoint, struct s3_access *out, char *why, size_t why_size);
void s3_access_deinit(struct s3_access *access);

/* Loads the current credentials into a zeroed *out, which the caller deinitializes in any case. The first source
 * that is configured is used: keys in the environment; the profile's keys, `web_identity_token_file` or
 * `credential_process`; AWS_WEB_IDENTITY_TOKEN_FILE. The profile is AWS_PROFILE or "default", in the files
 * AWS_SHARED_CREDENTIALS_FILE (~/.aws/credentials) and AWS_CONFIG_FILE (~/.aws/config). */
bool s3_access_credentials(const struct s3_access *access, struct s3_credentials *out, char *why,
                           size_t why_size);

/* Appends the URL of an object, or of the bucket if `key` is "". It is path-style, whatever the setting, if the
 * endpoint is an IP address or the bucket's name cannot be part of the host name. */
void s3_access_url(const struct s3_access *access, const char *bucket, const char *key,
                   struct buf *out);

#endif
