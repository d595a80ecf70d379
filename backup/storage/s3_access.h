/* Who asks a bucket, and where it is: from the environment and files that other programs for S3 read, too. Nothing is
 * asked over a network for it. */
#ifndef CLIENT_CTL_BACKUP_S3_ACCESS_H
#define CLIENT_CTL_BACKUP_S3_ACCESS_H

#include <stdbool.h>
#include <stddef.h>

/* Strings are given; NULL: there is none. */
struct s3_access {
    char *endpoint; /* "https://s3.example.org:9000", without a '/' at the end */
    char *region;
    char *key_id;
    char *secret;
    char *token;     /* of temporary credentials */
    char *ca_bundle; /* whom to trust; NULL: whom the system trusts */
};

/* The endpoint: `endpoint` if it is not NULL, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or `endpoint_url` of the config
 * file. There is no other default, so that nothing goes to a place that nobody named.
 *
 * The key: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN; otherwise what the profile AWS_PROFILE, or
 * "default", has in the file AWS_SHARED_CREDENTIALS_FILE (~/.aws/credentials) or AWS_CONFIG_FILE (~/.aws/config).
 *
 * The region: AWS_REGION, AWS_DEFAULT_REGION, the profile's, or us-east-1, which servers without regions want.
 *
 * False: something is missing, and `why` says what would be right. In any case s3_access_deinit. */
bool s3_access_find(const char *endpoint, struct s3_access *out, char *why, size_t why_size);
void s3_access_deinit(struct s3_access *access);

/* The value of `name` in the section of an INI file; gives, or NULL. Pure. */
char *s3_ini_value(const char *text, const char *section, const char *name);

#endif
