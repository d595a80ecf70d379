/* See s3_access.h. */
#include "backup/storage/s3_access.h"

#include "base/bytes.h"
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- files ---- */

static struct bytes trim(struct bytes text)
{
    while (text.size > 0 && isspace(text.data[0])) {
        text = bytes_of(text.data + 1, text.size - 1);
    }
    while (text.size > 0 && isspace(text.data[text.size - 1])) {
        text.size--;
    }
    return text;
}

static bool is_section(struct bytes line, const char *section)
{
    struct bytes name = trim(bytes_of(line.data + 1, line.size - 2));
    return bytes_equal(name, bytes_of_string(section));
}

char *s3_ini_value(const char *text, const char *section, const char *name)
{
    bool inside = false;
    while (*text != '\0') {
        size_t size = strcspn(text, "\n");
        struct bytes line = trim(bytes_of(text, size));
        text += size + (text[size] == '\n');
        if (line.size >= 2 && line.data[0] == '[' && line.data[line.size - 1] == ']') {
            inside = is_section(line, section);
            continue;
        }
        const uint8_t *equals = line.size > 0 ? memchr(line.data, '=', line.size) : NULL;
        if (!inside || equals == NULL || line.data[0] == '#' || line.data[0] == ';') {
            continue;
        }
        size_t before = (size_t)(equals - line.data);
        if (bytes_equal(trim(bytes_of(line.data, before)), bytes_of_string(name))) {
            struct bytes value = trim(bytes_of(equals + 1, line.size - before - 1));
            char *copy = mem_calloc(value.size + 1, 1);
            memcpy(copy, value.data, value.size);
            return copy;
        }
    }
    return NULL;
}

/* The whole file, or "" if it cannot be read; gives. */
static char *read_file(const char *variable, const char *name)
{
    enum { BYTES_MAX = 1024 * 1024 };
    const char *path = getenv(variable);
    const char *home = getenv("HOME");
    struct buf own = {0};
    if (path == NULL || path[0] == '\0') {
        buf_printf(&own, "%s/.aws/%s", home != NULL ? home : "", name);
        buf_append(&own, "", 1);
        path = (const char *)own.data;
    }
    char *text = mem_calloc(BYTES_MAX + 1, 1);
    FILE *file = fopen(path, "re");
    if (file != NULL) {
        text[fread(text, 1, BYTES_MAX, file)] = '\0';
        (void)fclose(file); /* only read from */
    }
    buf_deinit(&own);
    return text;
}

struct files {
    char *credentials;
    char *config;
    const char *profile;
    char config_section[256]; /* "default", or "profile NAME" */
};

static char *from_files(const struct files *files, const char *name)
{
    char *value = s3_ini_value(files->credentials, files->profile, name);
    return value != NULL ? value : s3_ini_value(files->config, files->config_section, name);
}

/* ---- the environment ---- */

/* gives */
static char *from_environment(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[0] != '\0' ? mem_strdup(value) : NULL;
}

static void find_key(const struct files *files, struct s3_access *out)
{
    out->key_id = from_environment("AWS_ACCESS_KEY_ID");
    out->secret = from_environment("AWS_SECRET_ACCESS_KEY");
    out->token = from_environment("AWS_SESSION_TOKEN");
    if (out->key_id == NULL && out->secret == NULL) { /* never half of one and half of the other */
        free(out->token);
        out->key_id = from_files(files, "aws_access_key_id");
        out->secret = from_files(files, "aws_secret_access_key");
        out->token = from_files(files, "aws_session_token");
    }
}

static void find_place(const struct files *files, const char *endpoint, struct s3_access *out)
{
    out->endpoint =
        endpoint != NULL ? mem_strdup(endpoint) : from_environment("AWS_ENDPOINT_URL_S3");
    out->endpoint = out->endpoint != NULL ? out->endpoint : from_environment("AWS_ENDPOINT_URL");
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

bool s3_access_find(const char *endpoint, struct s3_access *out, char *why, size_t why_size)
{
    struct files files = {.credentials = read_file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
                          .config = read_file("AWS_CONFIG_FILE", "config")};
    const char *profile = getenv("AWS_PROFILE");
    files.profile = profile != NULL && profile[0] != '\0' ? profile : "default";
    bool is_default = strcmp(files.profile, "default") == 0;
    (void)snprintf(files.config_section, sizeof(files.config_section), "%s%s",
                   is_default ? "" : "profile ", files.profile);
    *out = (struct s3_access){0};
    find_key(&files, out);
    find_place(&files, endpoint, out);
    free(files.credentials);
    free(files.config);
    if (out->endpoint == NULL) {
        (void)snprintf(why, why_size,
                       "--endpoint=URL is missing: where the bucket's server is, as "
                       "https://s3.eu-central-1.amazonaws.com");
    } else if (!is_endpoint(out->endpoint)) {
        (void)snprintf(why, why_size,
                       "--endpoint=%s: want a server without a path, as https://host or "
                       "http://host:port",
                       out->endpoint);
    } else if (out->key_id == NULL || out->secret == NULL) {
        (void)snprintf(why, why_size,
                       "there is no key for the bucket: set AWS_ACCESS_KEY_ID and "
                       "AWS_SECRET_ACCESS_KEY, or write them into ~/.aws/credentials (profile %s)",
                       files.profile);
    } else {
        return true;
    }
    return false;
}

void s3_access_deinit(struct s3_access *access)
{
    free(access->endpoint);
    free(access->region);
    free(access->key_id);
    free(access->secret);
    free(access->token);
    free(access->ca_bundle);
    *access = (struct s3_access){0};
}
