/* See settings.h. */
#include "client/settings/settings.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ADDRESS_FILE_BYTES_MAX = 64 * 1024 };
#define BLANKS " \t\r\n"

const char *const client_profile_names[PROFILE_FILES] = {"ca.pem", "root.pem", "root.key",
                                                         "controllers"};

static const char *unless_empty(const char *text)
{
    return text != NULL && text[0] != '\0' ? text : NULL;
}

static const char *variable(const char *name)
{
    return unless_empty(getenv(name));
}

/* The user of a setuid application must not choose the files that it reads. */
static const char *path_variable(const char *name)
{
    return unless_empty(secure_getenv(name));
}

/* ---- the profile ---- */

bool client_profile_dir(char out[VFS_PATH_BYTES_MAX])
{
    const char *named = path_variable("SHARDKV_PROFILE");
    const char *config = path_variable("XDG_CONFIG_HOME");
    const char *home = path_variable("HOME");
    if (named != NULL) {
        return snprintf(out, VFS_PATH_BYTES_MAX, "%s", named) < VFS_PATH_BYTES_MAX;
    }
    if (config != NULL) {
        return vfs_path(out, config, "shardkv") == 0;
    }
    return home != NULL && vfs_path(out, home, ".config/shardkv") == 0;
}

/* A missing profile is not an error. */
static int read_profile(struct client_profile *profile)
{
    int error = client_profile_dir(profile->dir) ? 0 : ERR_NOT_FOUND;
    for (size_t i = 0; i < PROFILE_FILES && error == 0; i++) {
        error = vfs_path(profile->paths[i], profile->dir, client_profile_names[i]);
    }
    /* The vfs would log these failures on the application's standard error. */
    if (error == 0 && eaccess(profile->paths[PROFILE_ADDRESSES], R_OK) != 0) {
        return errno == ENOENT || errno == ENOTDIR ? 0 : ERR_DENIED;
    }
    struct buf text = {0};
    if (error == 0) {
        error = vfs_read_all(vfs_system(), profile->paths[PROFILE_ADDRESSES],
                             ADDRESS_FILE_BYTES_MAX, &text);
    }
    if (error == 0) {
        buf_append(&text, "", 1);
        const char *word = (const char *)text.data + strspn((const char *)text.data, BLANKS);
        (void)snprintf(profile->addresses, sizeof(profile->addresses), "%.*s",
                       (int)strcspn(word, BLANKS), word);
    }
    buf_deinit(&text);
    return error == ERR_NOT_FOUND ? 0 : error;
}

/* Whether `list` has an address of the node, or of one of its replicas. */
static bool lists_node(const char *list, const char *node)
{
    const char *colon = strrchr(node, ':');
    size_t host_size = colon != NULL ? (size_t)(colon - node) + 1 : 0;
    for (const char *at = list; colon != NULL && *at != '\0'; at += *at == ',') {
        if (strncasecmp(at, node, host_size) == 0 &&
            strtoul(at + host_size, NULL, 10) - strtoul(colon + 1, NULL, 10) < CLIENT_NODE_PORTS) {
            return true;
        }
        at += strcspn(at, ",");
    }
    return false;
}

static bool shares_node(const char *given, const char *saved)
{
    char *copy = mem_strdup(saved);
    bool shares = false;
    for (char *rest = copy; rest != NULL && !shares;) {
        shares = lists_node(given, strsep(&rest, ","));
    }
    free(copy);
    return shares;
}

/* ---- resolving ---- */

static int find_addresses(struct client_settings *s, char *why, size_t why_size)
{
    if (s->controllers == NULL && !s->is_from_flags) {
        s->controllers = variable("SHARDKV_CONTROLLERS");
        s->address_source = SETTING_VARIABLE;
    }
    if (unless_empty(s->controllers) != NULL) {
        return 0;
    }
    int error = s->controllers == NULL || s->is_from_flags ? read_profile(&s->profile) : 0;
    if (error != 0) {
        (void)snprintf(why, why_size,
                       "cannot read the profile in %.130s (%s), and SHARDKV_CONTROLLERS is not set",
                       s->profile.dir, err_text(error));
        return ERR_IO;
    }
    if (s->profile.addresses[0] != '\0') {
        s->controllers = s->profile.addresses;
        s->address_source = SETTING_PROFILE;
        return 0;
    }
    if (s->controllers != NULL) {
        (void)snprintf(why, why_size,
                       "the list of controllers is empty; expected \"host:port,host:port\", or "
                       "omit it to use SHARDKV_CONTROLLERS");
        return ERR_INVALID;
    }
    if (path_variable("SHARDKV_PROFILE") != NULL) {
        (void)snprintf(why, why_size,
                       "there is no profile in %.150s; correct SHARDKV_PROFILE, or set "
                       "SHARDKV_CONTROLLERS",
                       s->profile.dir);
        return ERR_INVALID;
    }
    s->controllers = CLIENT_ADDRESS_DEFAULT;
    s->address_source = SETTING_DEFAULT;
    return 0;
}

static bool has_tls(const struct client_tls_files *files)
{
    return files->ca != NULL || files->certificate != NULL || files->key != NULL;
}

static bool has_own_addresses(const struct client_settings *s)
{
    return s->address_source == SETTING_OPTION || s->address_source == SETTING_VARIABLE;
}

static enum setting_source find_tls(struct client_settings *s)
{
    struct client_profile *profile = &s->profile;
    if (has_tls(&s->files)) {
        return SETTING_OPTION;
    }
    if (!s->is_from_flags) {
        s->files.ca = path_variable("SHARDKV_TLS_CA");
        s->files.certificate = path_variable("SHARDKV_TLS_CERT");
        s->files.key = path_variable("SHARDKV_TLS_KEY");
    }
    if (has_tls(&s->files)) {
        return SETTING_VARIABLE;
    }
    if (has_own_addresses(s)) {
        (void)read_profile(profile); /* an unreadable one is probably another user's */
    }
    if (profile->addresses[0] == '\0' || (path_variable("SHARDKV_PROFILE") == NULL &&
                                          !shares_node(s->controllers, profile->addresses))) {
        return SETTING_DEFAULT;
    }
    s->files.ca = profile->paths[PROFILE_CA];
    s->files.certificate = profile->paths[PROFILE_CERTIFICATE];
    s->files.key = profile->paths[PROFILE_KEY];
    return SETTING_PROFILE;
}

/* Resolves no name, because an attacker could answer the query. */
static bool is_loopback(const char *list)
{
    for (const char *at = list; *at != '\0'; at += *at == ',') {
        char host[INET6_ADDRSTRLEN];
        struct in_addr ip;
        at += strspn(at, BLANKS);
        (void)snprintf(host, sizeof(host), "%.*s", (int)strcspn(at, *at == '[' ? "]" : ":"), at);
        if (strcasecmp(host, "localhost") != 0 && strcmp(host, "[::1") != 0 &&
            (inet_pton(AF_INET, host, &ip) != 1 ||
             ntohl(ip.s_addr) >> IN_CLASSA_NSHIFT != IN_LOOPBACKNET)) {
            return false;
        }
        at += strcspn(at, ",");
    }
    return true;
}

static bool environment_lists_addresses(struct client_settings *s)
{
    const char *listed = variable("SHARDKV_CONTROLLERS");
    return s->address_source != SETTING_OPTION ||
           (listed != NULL && shares_node(s->controllers, listed)) ||
           (read_profile(&s->profile) == 0 && shares_node(s->controllers, s->profile.addresses));
}

static int apply_tls_mode(struct client_settings *s, char *why, size_t why_size)
{
    const char *mode = variable("SHARDKV_TLS_CLIENT_MODE");
    bool is_required = mode != NULL && strcmp(mode, "required") == 0;
    if (mode != NULL && !is_required && strcmp(mode, "optional") != 0) {
        (void)snprintf(why, why_size, "SHARDKV_TLS_CLIENT_MODE=%.50s: use optional or required",
                       mode);
        return ERR_INVALID;
    }
    if (is_required && !has_tls(&s->files)) {
        (void)snprintf(
            why, why_size,
            "SHARDKV_TLS_CLIENT_MODE=required needs SHARDKV_TLS_CA, SHARDKV_TLS_CERT and "
            "SHARDKV_TLS_KEY");
        return ERR_INVALID;
    }
    s->files.needs_token = s->files.token != NULL || s->files.token_file != NULL;
    if (s->is_from_flags || is_required || s->files.needs_token || !has_tls(&s->files) ||
        !has_own_addresses(s)) {
        return 0;
    }
    /* The application may be older than these settings. Across a network, a probe would let an
     * attacker choose plaintext, so the settings alone decide. */
    s->falls_back_quietly = mode != NULL;
    s->may_fall_back = mode != NULL || is_loopback(s->controllers);
    s->ignores_tls = !s->may_fall_back && !environment_lists_addresses(s);
    if (s->ignores_tls) {
        s->files = (struct client_tls_files){0};
    }
    return 0;
}

int client_settings_resolve(struct client_settings *settings, char *why, size_t why_size)
{
    int error = find_addresses(settings, why, why_size);
    if (error != 0) {
        return error;
    }
    if (settings->address_source != SETTING_OPTION) {
        settings->cluster_variable = variable("SHARDKV_CLUSTER");
    }
    settings->tls_source = find_tls(settings);
    return settings->tls_source == SETTING_OPTION ? 0 : apply_tls_mode(settings, why, why_size);
}
