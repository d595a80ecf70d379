/* See profile.h. */
#include "shardctl/node/profile.h"

#include "cluster/control/ca_bundle.h"
#include "cluster/placement/topology.h"

#include <assert.h>
#include <sys/stat.h>

enum { FILE_BYTES_MAX = 64 * 1024 };
static_assert((int)CLIENT_NODE_PORTS == (int)TOPOLOGY_PORTS,
              "a profile covers all ports of a node");

static int read_file(const char *dir, const char *name, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    return error != 0 ? error : vfs_read_all(vfs_system(), path, FILE_BYTES_MAX, out);
}

int profile_apply(struct ctl *ctl)
{
    static struct client_profile kept;
    char why[SKV_ERROR_TEXT_BYTES];
    struct client_settings settings = {.controllers = ctl->controllers,
                                       .files = {.ca = ctl->tls_ca,
                                                 .certificate = ctl->tls_certificate,
                                                 .key = ctl->tls_key,
                                                 .token_file = ctl->token_file},
                                       .is_from_flags = true};
    if (client_settings_resolve(&settings, why, sizeof(why)) != 0) {
        return ctl_usage(ctl, "%s", why);
    }
    if (settings.address_source == SETTING_PROFILE || settings.tls_source == SETTING_PROFILE) {
        kept = settings.profile;
    }
    if (settings.address_source == SETTING_PROFILE) {
        ctl->controllers = kept.addresses;
    } else if (settings.address_source == SETTING_DEFAULT) {
        ctl->controllers = CLIENT_ADDRESS_DEFAULT;
        ctl->has_default_address = true;
    }
    if (settings.tls_source == SETTING_PROFILE) {
        ctl->tls_ca = kept.paths[PROFILE_CA];
        ctl->tls_certificate = kept.paths[PROFILE_CERTIFICATE];
        ctl->tls_key = kept.paths[PROFILE_KEY];
        ctl->profile = kept.dir;
    }
    return CTL_DONE;
}

static int set_aside(const struct ctl *ctl, const char *dir)
{
    const struct vfs *vfs = vfs_system();
    char aside[VFS_PATH_BYTES_MAX];
    char name[48];
    (void)snprintf(name, sizeof(name), "replaced-%llu",
                   (unsigned long long)(clock_wall_ns(ctl->clock) / NS_PER_MS));
    int error = vfs_path(aside, dir, name);
    error = error != 0 ? error : vfs_make_dirs(vfs, aside);
    /* ca.pem goes last, so that an interrupted move is repeated. */
    for (size_t i = PROFILE_FILES; i-- > 0 && error == 0;) {
        char from[VFS_PATH_BYTES_MAX];
        char to[VFS_PATH_BYTES_MAX];
        error = vfs_path(from, dir, client_profile_names[i]);
        error = error != 0 ? error : vfs_path(to, aside, client_profile_names[i]);
        error = error != 0 ? error : vfs->rename(vfs->context, from, to);
        error = error == ERR_NOT_FOUND ? 0 : error;
    }
    if (error == 0) {
        fprintf(stderr, "note: moved the profile of another cluster to %s\n", aside);
    }
    return error != 0 ? error : vfs->sync_dir(vfs->context, aside);
}

int profile_save(const struct ctl *ctl, const char *dir, const struct profile_contents *contents)
{
    struct buf former_ca = {0};
    struct buf line = {0};
    buf_printf(&line, "%s\n", contents->controllers);
    const struct bytes files[PROFILE_FILES] = {contents->ca, contents->certificate, contents->key,
                                               buf_view(&line)};
    int error = 0;
    if (read_file(dir, client_profile_names[PROFILE_CA], &former_ca) == 0 &&
        !ca_bundle_has_signed(contents->ca, buf_view(&former_ca))) {
        error = set_aside(ctl, dir);
    }
    for (size_t i = 0; i < PROFILE_FILES && error == 0; i++) {
        error = issuer_save(dir, client_profile_names[i], files[i]);
    }
    buf_deinit(&former_ca);
    buf_deinit(&line);
    return error == 0 ? CTL_DONE
                      : ctl_fail(ctl, CTL_NOT_DONE,
                                 "the cluster is initialized, but its credentials cannot be saved "
                                 "in %s: %s; set SHARDKV_PROFILE and repeat this command",
                                 dir, err_text(error));
}
