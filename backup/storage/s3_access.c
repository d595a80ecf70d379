/* See s3_access.h.
 *
 * The addressing style `auto` means `virtual` for AWS and `path` for other servers. Requests are
 * always path-style if the endpoint is an IP address, or the bucket's name does not fit into a host
 * name; with HTTPS, that includes names with dots. */
#include "backup/storage/s3_access.h"

#include "backup/storage/aws_file.h"
#include "backup/storage/s3_http.h"
#include "base/flags/secrets.h"
#include "base/text/text_file.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- files ---- */

struct files {
    char *credentials;
    char *config;
    const char *profile;
    char problem[256]; /* "", or why a file that exists is unusable */
};

/* The whole file, or "" if it cannot be read; gives. */
static char *read_file(struct files *files, const char *variable, const char *name)
{
    enum { BYTES_MAX = 1024 * 1024 };
    const char *path = getenv(variable);
    const char *home = getenv("HOME");
    struct buf own = {0};
    bool is_default = path == NULL || path[0] == '\0';
    if (is_default) {
        buf_printf(&own, "%s/.aws/%s", home != NULL ? home : "", name);
    } else if (home != NULL && strncmp(path, "~/", 2) == 0) {
        buf_printf(&own, "%s%s", home, path + 1);
    }
    if (own.size > 0) {
        buf_append(&own, "", 1);
        path = (const char *)own.data;
    }
    struct buf text = {0};
    const char *reason = NULL;
    int error = text_file_read(path, BYTES_MAX, &text, &reason);
    /* A service may run with the home directory of another user. */
    if (error != 0 && error != ERR_NOT_FOUND && !(error == ERR_DENIED && is_default)) {
        (void)snprintf(files->problem, sizeof(files->problem), "cannot read %.150s: %s", path,
                       reason);
    }
    buf_deinit(&own);
    return (char *)text.data;
}

static void files_read(struct files *files)
{
    const char *profile = getenv("AWS_PROFILE");
    *files = (struct files){.profile = profile != NULL && profile[0] != '\0' ? profile : "default"};
    files->credentials = read_file(files, "AWS_SHARED_CREDENTIALS_FILE", "credentials");
    files->config = read_file(files, "AWS_CONFIG_FILE", "config");
}

static void files_deinit(struct files *files)
{
    free(files->credentials);
    free(files->config);
}

/* gives; NULL if the setting is missing or empty. */
static char *from_files(const struct files *files, const char *name)
{
    const struct aws_section bare = {NULL, files->profile};
    char *value = aws_file_value(files->credentials, bare, name);
    if (value == NULL && strcmp(files->profile, "default") == 0) {
        value = aws_file_value(files->config, bare, name);
    }
    if (value == NULL) {
        value =
            aws_file_value(files->config, (struct aws_section){"profile", files->profile}, name);
    }
    if (value != NULL && value[0] == '\0') {
        free(value);
        return NULL;
    }
    return value;
}

/* ---- the environment ---- */

/* gives */
static char *from_environment(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[0] != '\0' ? mem_strdup(value) : NULL;
}

/* gives the variable's value, or else the profile's. */
static char *setting(const struct files *files, const char *variable, const char *name)
{
    char *value = from_environment(variable);
    return value != NULL ? value : from_files(files, name);
}

/* ---- credentials ---- */

/* Returns whether any part of a key is set. The environment and the profile are never mixed. */
static bool find_key(const struct files *files, struct s3_credentials *out)
{
    out->key_id = from_environment("AWS_ACCESS_KEY_ID");
    out->secret = from_environment("AWS_SECRET_ACCESS_KEY");
    out->fixed = out->key_id != NULL || out->secret != NULL;
    if (out->fixed) {
        out->token = from_environment("AWS_SESSION_TOKEN");
        return true;
    }
    out->key_id = from_files(files, "aws_access_key_id");
    out->secret = from_files(files, "aws_secret_access_key");
    bool found = out->key_id != NULL || out->secret != NULL;
    out->token = found ? from_files(files, "aws_session_token") : NULL;
    if (found && out->token == NULL) {
        out->token = from_files(files, "aws_security_token"); /* its older name */
    }
    return found;
}

/* Returns true, and leaves *out empty, if no source is configured. */
static bool find_temporary_key(const struct files *files, const struct s3_access *access,
                               struct s3_credentials *out, char *why, size_t why_size)
{
    char *command = from_files(files, "credential_process");
    char *token_file = from_files(files, "web_identity_token_file");
    char *role = from_files(files, "role_arn");
    char *session = setting(files, "AWS_ROLE_SESSION_NAME", "role_session_name");
    if (token_file == NULL && command == NULL) {
        free(role);
        token_file = from_environment("AWS_WEB_IDENTITY_TOKEN_FILE");
        role = setting(files, "AWS_ROLE_ARN", "role_arn");
    }
    bool good = false;
    if (token_file == NULL) {
        good = command == NULL || s3_credentials_from_process(command, out, why, why_size);
    } else if (role == NULL) {
        (void)snprintf(why, why_size,
                       "a web identity needs a role: set AWS_ROLE_ARN, or role_arn in profile %s",
                       files->profile);
    } else if (access->sts_endpoint == NULL) {
        (void)snprintf(why, why_size,
                       "a web identity needs the STS endpoint for %s: set AWS_ENDPOINT_URL_STS",
                       access->endpoint);
    } else {
        const struct s3_web_identity identity = {access->sts_endpoint, access->ca_bundle,
                                                 token_file, role,
                                                 session != NULL ? session : "shardctl"};
        good = s3_credentials_from_web_identity(&identity, out, why, why_size);
    }
    free(session);
    free(role);
    free(token_file);
    free(command);
    return good;
}

static void explain_missing_key(const struct files *files, char *why, size_t why_size)
{
    static const char *const unsupported[] = {"sso_session", "sso_start_url", "source_profile",
                                              "credential_source"};
    (void)snprintf(why, why_size,
                   "no credentials for the bucket: set AWS_ACCESS_KEY_ID and "
                   "AWS_SECRET_ACCESS_KEY, or add keys, a credential_process or a "
                   "web_identity_token_file to profile %s in ~/.aws",
                   files->profile);
    for (size_t i = 0; i < sizeof(unsupported) / sizeof(unsupported[0]); i++) {
        char *value = from_files(files, unsupported[i]);
        if (value != NULL) {
            (void)snprintf(why, why_size,
                           "%s in profile %s is not supported; use another profile with "
                           "credential_process = aws configure export-credentials --profile %s",
                           unsupported[i], files->profile, files->profile);
        }
        free(value);
    }
}

static bool has_line_break(const char *text)
{
    return text != NULL && strpbrk(text, "\r\n") != NULL;
}

bool s3_access_credentials(const struct s3_access *access, struct s3_credentials *out, char *why,
                           size_t why_size)
{
    struct files files;
    files_read(&files);
    bool good = find_key(&files, out) || find_temporary_key(&files, access, out, why, why_size);
    if (files.problem[0] != '\0') {
        (void)snprintf(why, why_size, "%s", files.problem);
        good = false;
    } else if (good && (out->key_id == NULL || out->secret == NULL)) {
        explain_missing_key(&files, why, why_size);
        good = false;
    } else if (good && (has_line_break(out->key_id) || has_line_break(out->token) ||
                        has_line_break(access->region))) {
        (void)snprintf(why, why_size,
                       "the access key ID, session token or region has a line break; remove it");
        good = false;
    }
    files_deinit(&files);
    return good;
}

/* ---- endpoints ---- */

/* gives S3's endpoint in the section that the profile's `services` names, or NULL. */
static char *from_services(const struct files *files)
{
    char *name = from_files(files, "services");
    const struct aws_section section = {"services", name};
    char *endpoint = name != NULL ? aws_file_value(files->config, section, "endpoint_url") : NULL;
    free(name);
    return endpoint;
}

static void find_place(const struct files *files, const char *endpoint, struct s3_access *out)
{
    out->endpoint =
        endpoint != NULL ? mem_strdup(endpoint) : from_environment("AWS_ENDPOINT_URL_S3");
    out->endpoint = out->endpoint != NULL ? out->endpoint : from_environment("AWS_ENDPOINT_URL");
    out->endpoint = out->endpoint != NULL ? out->endpoint : from_services(files);
    out->endpoint = out->endpoint != NULL ? out->endpoint : from_files(files, "endpoint_url");
    out->region = from_environment("AWS_REGION");
    out->region = out->region != NULL ? out->region : from_environment("AWS_DEFAULT_REGION");
    out->region = out->region != NULL ? out->region : from_files(files, "region");
    out->region = out->region != NULL ? out->region : mem_strdup("us-east-1");
    out->ca_bundle = from_environment("AWS_CA_BUNDLE");
    size_t size = out->endpoint != NULL ? strlen(out->endpoint) : 0;
    while (size > 0 && out->endpoint[size - 1] == '/') {
        out->endpoint[--size] = '\0';
    }
}

/* "http://host", "https://host:port", and nothing behind it. */
static bool is_endpoint(const char *text)
{
    size_t scheme = strncmp(text, "https://", 8) == 0  ? 8
                    : strncmp(text, "http://", 7) == 0 ? 7
                                                       : 0;
    return scheme > 0 && text[scheme] != '\0' && strpbrk(text + scheme, "/?#@ ") == NULL;
}

static const char *host_of(const char *endpoint)
{
    return strstr(endpoint, "//") + 2;
}

/* The AWS domain that the endpoint is in, or NULL. */
static const char *aws_domain(const char *endpoint)
{
    static const char *const domains[] = {".amazonaws.com", ".amazonaws.com.cn"};
    const char *host = host_of(endpoint);
    size_t host_size = strcspn(host, ":");
    for (size_t i = 0; i < sizeof(domains) / sizeof(domains[0]); i++) {
        size_t size = strlen(domains[i]);
        if (host_size > size && memcmp(host + host_size - size, domains[i], size) == 0) {
            return domains[i];
        }
    }
    return NULL;
}

/* gives */
static char *find_sts_endpoint(const struct files *files, const struct s3_access *access)
{
    const char *domain = aws_domain(access->endpoint);
    char *endpoint = from_environment("AWS_ENDPOINT_URL_STS");
    if (endpoint != NULL) {
        return endpoint;
    }
    endpoint = setting(files, "AWS_ENDPOINT_URL", "endpoint_url");
    /* Other servers offer S3 and STS at one endpoint, but AWS does not. */
    if (domain == NULL || (endpoint != NULL && strstr(endpoint, domain) == NULL)) {
        return endpoint;
    }
    free(endpoint);
    struct buf url = {0};
    buf_printf(&url, "https://sts.%s%s", access->region, domain);
    buf_append(&url, "", 1);
    return (char *)url.data;
}

static bool find_addressing(const struct files *files, struct s3_access *out, char *why,
                            size_t why_size)
{
    char *style = setting(files, "AWS_S3_ADDRESSING_STYLE", "addressing_style");
    bool good = true;
    if (style == NULL || strcmp(style, "path") == 0) {
        out->addressing = S3_ADDRESSING_PATH;
    } else if (strcmp(style, "virtual") == 0) {
        out->addressing = S3_ADDRESSING_VIRTUAL;
    } else if (strcmp(style, "auto") == 0) {
        out->addressing = S3_ADDRESSING_AUTO;
    } else {
        (void)snprintf(why, why_size,
                       "invalid S3 addressing style '%s': use path, virtual or auto", style);
        good = false;
    }
    free(style);
    return good;
}

#define DNS_LABEL_CHARACTERS "abcdefghijklmnopqrstuvwxyz0123456789-"

static bool is_virtual(const struct s3_access *access, const char *bucket)
{
    const char *host = host_of(access->endpoint);
    bool is_address = host[0] == '[' || host[strspn(host, "0123456789.:")] == '\0';
    /* A wildcard certificate covers only one label. */
    bool tls = strncmp(access->endpoint, "https:", 6) == 0;
    const char *allowed = tls ? DNS_LABEL_CHARACTERS : DNS_LABEL_CHARACTERS ".";
    if (is_address || bucket[strspn(bucket, allowed)] != '\0') {
        return false;
    }
    return access->addressing == S3_ADDRESSING_VIRTUAL ||
           (access->addressing == S3_ADDRESSING_AUTO && aws_domain(access->endpoint) != NULL);
}

void s3_access_url(const struct s3_access *access, const char *bucket, const char *key,
                   struct buf *out)
{
    const char *host = host_of(access->endpoint);
    if (is_virtual(access, bucket)) {
        buf_printf(out, "%.*s%s.%s/", (int)(host - access->endpoint), access->endpoint, bucket,
                   host);
    } else {
        buf_printf(out, "%s/", access->endpoint);
        s3_encode(out, bucket, false);
        buf_append(out, "/", key[0] != '\0' ? 1 : 0);
    }
    s3_encode(out, key, true);
}

/* Proxies drop a default port from the Host header, which would break the signature. */
static void drop_default_port(char *endpoint)
{
    char *port = strrchr(endpoint, ':');
    if (strcmp(port, strncmp(endpoint, "https:", 6) == 0 ? ":443" : ":80") == 0) {
        *port = '\0';
    }
}

bool s3_access_find(const char *endpoint, struct s3_access *out, char *why, size_t why_size)
{
    struct files files;
    bool good = false;
    *out = (struct s3_access){0};
    files_read(&files);
    find_place(&files, endpoint, out);
    if (files.problem[0] != '\0') {
        (void)snprintf(why, why_size, "%s", files.problem);
    } else if (out->endpoint == NULL) {
        (void)snprintf(why, why_size,
                       "--endpoint=URL is missing: give the S3 server, such as "
                       "https://s3.eu-central-1.amazonaws.com");
    } else if (!is_endpoint(out->endpoint)) {
        (void)snprintf(why, why_size,
                       "invalid --endpoint=%s: give a URL without a path, such as https://host "
                       "or http://host:port",
                       strpbrk(out->endpoint, "@?") != NULL ? SECRET_HIDDEN : out->endpoint);
    } else {
        drop_default_port(out->endpoint);
        out->sts_endpoint = find_sts_endpoint(&files, out);
        good = find_addressing(&files, out, why, why_size);
    }
    files_deinit(&files);
    return good && s3_access_credentials(out, &out->credentials, why, why_size);
}

void s3_access_deinit(struct s3_access *access)
{
    free(access->endpoint);
    free(access->region);
    free(access->sts_endpoint);
    s3_credentials_deinit(&access->credentials);
    free(access->ca_bundle);
    *access = (struct s3_access){0};
}
