/* See open.h. */
#include "client/settings/open.h"

#include "client/client_internal.h"
#include "client/fork.h"
#include "client/settings/settings.h"

#include <string.h>

static struct client_tls_files files_of(const struct skv_options *options,
                                        const struct skv_login *login)
{
    return (struct client_tls_files){.ca = options->tls_ca_file,
                                     .certificate = options->tls_certificate_file,
                                     .key = options->tls_key_file,
                                     .token = login->token,
                                     .token_file = login->token_file};
}

static int open_exact(const struct skv_options *options, const struct skv_login *login,
                      struct skv_client **out, char *why, size_t why_size)
{
    const struct client_settings settings = {
        .controllers = options->controllers != NULL ? options->controllers : "",
        .cluster = options->cluster,
        .files = files_of(options, login)};
    return client__open(options, &settings, out, why, why_size);
}

static int open_resolved(const struct skv_options *options, const struct skv_login *login,
                         struct skv_client **out, char *why, size_t why_size)
{
    struct client_settings settings = {.controllers = options->controllers,
                                       .cluster = options->cluster,
                                       .files = files_of(options, login)};
    int error = client_settings_resolve(&settings, why, why_size);
    return error != 0 ? client_code(error) : client__open(options, &settings, out, why, why_size);
}

int client_open_exact(const struct skv_options *options, const struct skv_login *login,
                      struct skv_client **out, char *why, size_t why_size)
{
    if (client__fork_depth() == 0 && options->tls_ca_file == NULL) { /* no lock can block it */
        why[0] = '\0';
        return open_exact(options, login, out, why, why_size);
    }
    return client__open_guarded(open_exact, options, login, out, why, why_size);
}

/* What a program's own, perhaps older, struct has of it. */
static struct skv_login read_login(const struct skv_login *given)
{
    struct skv_login login = {0};
    if (given != NULL) {
        memcpy(&login, given, given->size < sizeof(login) ? given->size : sizeof(login));
    }
    return login;
}

int skv_open(const struct skv_options *options, struct skv_client **out, char *why, size_t why_size)
{
    return skv_open_login(options, NULL, out, why, why_size);
}

int skv_open_login(const struct skv_options *options, const struct skv_login *given,
                   struct skv_client **out, char *why, size_t why_size)
{
    const struct skv_login login = read_login(given);
    return client__open_guarded(open_resolved, options, &login, out, why, why_size);
}
