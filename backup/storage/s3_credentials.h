/* S3 credentials, and the sources that issue temporary ones. s3_access.h chooses the source. */
#ifndef BACKUP_STORAGE_S3_CREDENTIALS_H
#define BACKUP_STORAGE_S3_CREDENTIALS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Owns its strings. */
struct s3_credentials {
    char *key_id;
    char *secret;
    char *token;         /* NULL: long-term credentials */
    uint64_t expires_ms; /* Unix time; 0: unknown */
    bool fixed;          /* they come from the environment, so they cannot be renewed */
};
void s3_credentials_deinit(struct s3_credentials *credentials);

/* Both functions below fill a zeroed *out, which the caller deinitializes in any case. On failure
 * they return false, with a reason that contains no secret. */

/* Runs a profile's `credential_process` with /bin/sh, for at most a minute. */
bool s3_credentials_from_process(const char *command, struct s3_credentials *out, char *why,
                                 size_t why_size);

struct s3_web_identity {
    const char *endpoint;  /* of STS */
    const char *ca_bundle; /* NULL: the system's */
    const char *token_file;
    const char *role_arn;
    const char *session_name;
};
/* Calls AssumeRoleWithWebIdentity with the file's current token. Retries transient errors. */
bool s3_credentials_from_web_identity(const struct s3_web_identity *identity,
                                      struct s3_credentials *out, char *why, size_t why_size);

#endif
