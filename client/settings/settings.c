/* See settings.h. */
#include "client/settings/settings.h"

#include "base/flags/flags.h"
#include "base/flags/secrets.h"
#include "base/text/text_file.h"
#include "base/text/typed_value.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ADDRESS_FILE_BYTES_MAX = 64 * 1024 };
#define SEPARATORS ", \t"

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

int client_profile_check_dir(char *why, size_t why_size)
{
    char dir[VFS_PATH_BYTES_MAX];
    if (!client_profile_dir(dir)) {
        return 0;
    }
    const char *problem = typed_value_check_path(dir);
    problem = problem != NULL ? problem : typed_value_check_reference(dir);
    problem = problem != NULL ? problem : typed_value_check_quotes(dir);
    if (problem != NULL) {
        (void)snprintf(why, why_size, "%s: %s",
                       path_variable("SHARDKV_PROFILE") != NULL ? "SHARDKV_PROFILE"
                                                                : "XDG_CONFIG_HOME or HOME",
                       problem);
    }
    return problem != NULL ? ERR_INVALID : 0;
}

static int parse_profile(struct client_profile *profile, char *text, char *why, size_t why_size)
{
    const char *path = profile->paths[PROFILE_ADDRESSES];
    size_t size = 0;
    for (unsigned number = 1; text != NULL; number++) {
        char *line = strsep(&text, "\n");
        char *rest = NULL;
        line[strcspn(line, "#")] = '\0';
        for (const char *address = strtok_r(line, SEPARATORS, &rest); address != NULL;
             address = strtok_r(NULL, SEPARATORS, &rest)) {
            if (parse_address(address) != 0) {
                (void)snprintf(why, why_size, "%.130s: line %u: '%.60s' is not host:port%s", path,
                               number, secret_hide(address), address_hint(address));
                return ERR_INVALID;
            }
            size += (size_t)snprintf(profile->addresses + size, sizeof(profile->addresses) - size,
                                     "%s%s", size > 0 ? "," : "", address);
            if (size >= sizeof(profile->addresses)) {
                (void)snprintf(why, why_size, "%.130s has too many addresses", path);
                return ERR_INVALID;
            }
        }
    }
    return 0;
}

/* A missing profile is not an error. Neither is one without read permission, unless `is_needed`:
 * it is probably another user's. */
static int read_profile(struct client_profile *profile, bool is_needed, char *why, size_t why_size)
{
    if (client_profile_check_dir(why, why_size) != 0) {
        return ERR_INVALID;
    }
    if (!client_profile_dir(profile->dir)) {
        return 0;
    }
    int error = 0;
    for (size_t i = 0; i < PROFILE_FILES && error == 0; i++) {
        error = vfs_path(profile->paths[i], profile->dir, client_profile_names[i]);
    }
    struct buf text = {0};
    const char *reason = "its path is too long";
    if (error == 0) {
        error = text_file_read(profile->paths[PROFILE_ADDRESSES], ADDRESS_FILE_BYTES_MAX, &text,
                               &reason);
    }
    if (error == 0) {
        error = parse_profile(profile, (char *)text.data, why, why_size);
    } else if (error == ERR_NOT_FOUND || (error == ERR_DENIED && !is_needed)) {
        error = 0;
    } else {
        (void)snprintf(why, why_size, "cannot read the profile's addresses in %.120s: %s",
                       profile->dir, reason);
        error = ERR_IO;
    }
    buf_deinit(&text);
    return error;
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
    if (s->controllers == NULL || s->is_from_flags) {
        int error = read_profile(&s->profile, true, why, why_size);
        if (error != 0) {
            return error;
        }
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

static int find_profile_tls(struct client_settings *s, char *why, size_t why_size)
{
    struct client_profile *profile = &s->profile;
    bool is_named = path_variable("SHARDKV_PROFILE") != NULL;
    if (s->address_source == SETTING_OPTION || s->address_source == SETTING_VARIABLE) {
        int error = read_profile(profile, is_named, why, why_size);
        if (error != 0) {
            return error;
        }
    }
    bool has_addresses = profile->addresses[0] != '\0';
    if (is_named ? has_addresses || access(profile->paths[PROFILE_KEY], F_OK) == 0
                 : has_addresses && shares_node(s->controllers, profile->addresses)) {
        s->files.ca = profile->paths[PROFILE_CA];
        s->files.certificate = profile->paths[PROFILE_CERTIFICATE];
        s->files.key = profile->paths[PROFILE_KEY];
        s->tls_source = SETTING_PROFILE;
    }
    return 0;
}

static int find_tls(struct client_settings *s, char *why, size_t why_size)
{
    if (has_tls(&s->files)) {
        return 0;
    }
    if (!s->is_from_flags) {
        s->files.ca = path_variable("SHARDKV_TLS_CA");
        s->files.certificate = path_variable("SHARDKV_TLS_CERT");
        s->files.key = path_variable("SHARDKV_TLS_KEY");
    }
    s->tls_source = has_tls(&s->files) ? SETTING_VARIABLE : SETTING_DEFAULT;
    return has_tls(&s->files) ? 0 : find_profile_tls(s, why, why_size);
}

int client_settings_resolve(struct client_settings *settings, char *why, size_t why_size)
{
    if (settings->cluster == NULL) {
        settings->cluster = variable("SHARDKV_CLUSTER");
        settings->cluster_source = settings->cluster != NULL ? SETTING_VARIABLE : SETTING_DEFAULT;
    }
    int error = find_addresses(settings, why, why_size);
    error = error != 0 ? error : find_tls(settings, why, why_size);
    const char *token = getenv("SHARDKV_TOKEN");
    if (error == 0 && settings->tls_source == SETTING_PROFILE && token != NULL &&
        token[0] == '\0' && settings->files.token == NULL && settings->files.token_file == NULL) {
        (void)snprintf(why, why_size,
                       "SHARDKV_TOKEN is empty; set it to a token, or unset it to act as the "
                       "profile's administrator");
        return ERR_INVALID;
    }
    /* In 0.4, this variable could forbid plaintext. An application may still rely on that. */
    if (error == 0 && !has_tls(&settings->files) && variable("SHARDKV_TLS_CLIENT_MODE") != NULL) {
        (void)snprintf(why, why_size,
                       "SHARDKV_TLS_CLIENT_MODE is set, but there are no TLS files; set "
                       "SHARDKV_TLS_CA, SHARDKV_TLS_CERT and SHARDKV_TLS_KEY, or unset it to use "
                       "plaintext");
        return ERR_INVALID;
    }
    return error;
}

void client_settings_explain(const struct client_settings *settings, int error, char *why,
                             size_t why_size)
{
    char *end = why + strlen(why);
    size_t size = why_size - strlen(why);
    if (error == ERR_WRONG_CLUSTER && settings->cluster_source == SETTING_VARIABLE) {
        (void)snprintf(end, size, "; SHARDKV_CLUSTER is '%s'", settings->cluster);
    } else if (error == ERR_UNAVAILABLE && settings->address_source == SETTING_DEFAULT) {
        (void)snprintf(end, size, "; " CLIENT_ADDRESS_DEFAULT_HINT);
    } else if (settings->tls_source == SETTING_VARIABLE) {
        (void)snprintf(end, size, "; the TLS files are from SHARDKV_TLS_*");
    } else if (settings->tls_source == SETTING_PROFILE) {
        (void)snprintf(end, size, "; the TLS files are from %.150s", settings->profile.dir);
    }
}
