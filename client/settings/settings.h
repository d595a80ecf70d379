/* Completes a client's options from the environment and the profile, for libshardkv and shardctl.
 * The rules are in docs/reference/connection-settings.md. Uses no network. Any thread. */
#ifndef CLIENT_SETTINGS_SETTINGS_H
#define CLIENT_SETTINGS_SETTINGS_H

#include "base/vfs/vfs.h"
#include "client/client_rpc.h"

#define CLIENT_ADDRESS_DEFAULT "127.0.0.1:7400"
#define CLIENT_ADDRESS_DEFAULT_HINT                                                                \
    "this is the default address: start 'shardkv node', or set SHARDKV_CONTROLLERS"

enum { CLIENT_NODE_PORTS = 100 };

/* In the order in which they are saved: a profile without addresses is not used. */
enum profile_file {
    PROFILE_CA,
    PROFILE_CERTIFICATE,
    PROFILE_KEY,
    PROFILE_ADDRESSES,
    PROFILE_FILES
};
extern const char *const client_profile_names[PROFILE_FILES];
/* False: the environment names no home directory. */
bool client_profile_dir(char out[VFS_PATH_BYTES_MAX]);
/* ERR_INVALID with `why`: the directory's name has a '~' or a variable that was not expanded. */
int client_profile_check_dir(char *why, size_t why_size) MUST_USE;

struct client_profile {
    char dir[VFS_PATH_BYTES_MAX];
    char paths[PROFILE_FILES][VFS_PATH_BYTES_MAX];
    char addresses[4096]; /* separated by commas; "": there is no profile */
};

enum setting_source { SETTING_OPTION, SETTING_VARIABLE, SETTING_PROFILE, SETTING_DEFAULT };

struct client_settings {
    /* The caller's options, or NULL. Once resolved, they may point into `profile` or the environment. */
    const char *controllers;
    const char *cluster;
    struct client_tls_files files;
    /* The options already include the variables, and empty `controllers` select the profile. */
    bool is_from_flags;

    enum setting_source address_source;
    enum setting_source tls_source;
    enum setting_source cluster_source;
    struct client_profile profile;
};
/* ERR_INVALID or ERR_IO, with the reason in `why`. Does not check the TLS files. */
int client_settings_resolve(struct client_settings *settings, char *why, size_t why_size) MUST_USE;
/* Appends to a failure's text the settings that the application did not choose itself. */
void client_settings_explain(const struct client_settings *settings, int error, char *why,
                             size_t why_size);

#endif
