/* See endpoint.h. */
#include "gateway/redis/import/endpoint.h"

#include "base/exposure.h"
#include "base/flags/flags.h"
#include "base/text/text_file.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { PASSWORD_BYTES_MAX = 16 * 1024 };

#define DEFAULT_PORT ":6379"
#define URL_FORMS    "expected HOST:PORT, redis://[USER:PASSWORD@]HOST[:PORT] or rediss://..."

static bool skip_prefix(const char **text, const char *prefix)
{
    bool matches = strncasecmp(*text, prefix, strlen(prefix)) == 0;
    *text += matches ? strlen(prefix) : 0;
    return matches;
}

static bool percent_decode(const char *at, const char *end, struct buf *out)
{
    while (at < end) {
        uint8_t byte = (uint8_t)*at++;
        if (byte == '%') {
            if (end - at < 2 || !isxdigit((uint8_t)at[0]) || !isxdigit((uint8_t)at[1])) {
                return false;
            }
            byte = (uint8_t)strtoul((char[]){at[0], at[1], '\0'}, NULL, 16);
            at += 2;
        }
        buf_append(out, &byte, 1);
    }
    return true;
}

/* As in redis-cli, text without a colon is a password. */
static bool parse_credentials(struct endpoint *endpoint, const char *text, const char *end)
{
    const char *colon = memchr(text, ':', (size_t)(end - text));
    return (colon == NULL || percent_decode(text, colon, &endpoint->user)) &&
           percent_decode(colon != NULL ? colon + 1 : text, end, &endpoint->password);
}

static const char *parse_host(struct endpoint *endpoint, const char *text)
{
    size_t size = strcspn(text, "/?#");
    if (size == 0 || size > ENDPOINT_ADDRESS_BYTES_MAX - sizeof(DEFAULT_PORT) ||
        strstr(text, "://") != NULL) {
        return URL_FORMS;
    }
    if (text[size] != '\0' && strcmp(text + size, "/") != 0 && strcmp(text + size, "/0") != 0) {
        return "remove the text after the port; this command always copies all databases";
    }
    bool has_port = text[size - 1] != ']' && memchr(text, ':', size) != NULL;
    snprintf(endpoint->address, sizeof(endpoint->address), "%.*s%s", (int)size, text,
             has_port ? "" : DEFAULT_PORT);
    if (parse_address(endpoint->address) != 0) {
        return URL_FORMS;
    }
    int brackets = text[0] == '[';
    int host_size = (int)(strrchr(endpoint->address, ':') - endpoint->address) - 2 * brackets;
    snprintf(endpoint->host, sizeof(endpoint->host), "%.*s", host_size, text + brackets);
    return NULL;
}

static const char *add_credential_options(struct endpoint *endpoint)
{
    struct buf *password = &endpoint->password;
    if (endpoint->user.size == 0 && endpoint->user_option != NULL) {
        buf_append_bytes(&endpoint->user, bytes_of_string(endpoint->user_option));
    }
    if (endpoint->password_file == NULL) {
        if (password->size == 0 && endpoint->password_option != NULL) {
            buf_append_bytes(password, bytes_of_string(endpoint->password_option));
        }
        return NULL;
    }
    if (password->size > 0) {
        return "give the password either in the URL or in a file";
    }
    static char problem[160];
    const char *reason = NULL;
    if (text_file_read_line(endpoint->password_file, PASSWORD_BYTES_MAX, password, &reason) == 0) {
        return NULL;
    }
    snprintf(problem, sizeof(problem), "cannot read the password file: %s", reason);
    return problem;
}

const char *endpoint_parse(struct endpoint *endpoint)
{
    const char *text = endpoint->url;
    endpoint->uses_tls = skip_prefix(&text, "rediss://");
    /* A mistyped rediss:// must not send the password in plaintext. */
    if (!endpoint->uses_tls && !skip_prefix(&text, "redis://") && strchr(text, '/') != NULL) {
        return URL_FORMS;
    }
    const char *at = strrchr(text, '@');
    if (at != NULL && !parse_credentials(endpoint, text, at)) {
        return "in a user name or password, write % as %25";
    }
    if ((endpoint->tls_certificate == NULL) != (endpoint->tls_key == NULL)) {
        return "a TLS certificate and its key must be used together";
    }
    if (!endpoint->uses_tls && (endpoint->tls_ca != NULL || endpoint->tls_key != NULL)) {
        return "TLS files require a rediss:// URL";
    }
    const char *problem = parse_host(endpoint, at != NULL ? at + 1 : text);
    problem = problem != NULL ? problem : add_credential_options(endpoint);
    return problem == NULL && endpoint_exposes_password(endpoint) ? EXPOSURE_PASSWORD_REFUSAL
                                                                  : problem;
}

bool endpoint_exposes_password(const struct endpoint *endpoint)
{
    return endpoint->password.size > 0 && !endpoint->uses_tls &&
           exposure_needs_protection(endpoint->address, endpoint->insecure);
}

void endpoint_deinit(struct endpoint *endpoint)
{
    buf_deinit(&endpoint->user);
    buf_deinit(&endpoint->password);
}
