/* See profile.h. */
#include "shardctl/node/profile.h"

#include "cluster/control/ca_bundle.h"
#include "cluster/placement/topology.h"

#include <sys/stat.h>

enum { FILE_BYTES_MAX = 64 * 1024, FILE_COUNT = 4 };
/* The addresses come last: a profile without them is not used. */
static const char *const names[FILE_COUNT] = {"ca.pem", ISSUER_ADMIN ".pem", ISSUER_ADMIN ".key",
                                              "controllers"};

static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && value[0] != '\0' ? value : NULL;
}

bool profile_dir(char out[VFS_PATH_BYTES_MAX])
{
    if (variable("SHARDKV_PROFILE") != NULL) {
        return snprintf(out, VFS_PATH_BYTES_MAX, "%s", variable("SHARDKV_PROFILE")) <
               VFS_PATH_BYTES_MAX;
    }
    if (variable("XDG_CONFIG_HOME") != NULL) {
        return vfs_path(out, variable("XDG_CONFIG_HOME"), "shardkv") == 0;
    }
    return variable("HOME") != NULL && vfs_path(out, variable("HOME"), ".config/shardkv") == 0;
}

static int read_file(const char *dir, const char *name, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    return error != 0 ? error : vfs_read_all(vfs_system(), path, FILE_BYTES_MAX, out);
}

/* Whether `list` has an address of the node, or of one of its replicas. */
static bool lists_node(const char *list, const char *node)
{
    const char *colon = strrchr(node, ':');
    size_t host_size = colon != NULL ? (size_t)(colon - node) + 1 : 0;
    for (const char *at = list; colon != NULL && *at != '\0'; at += *at == ',') {
        if (strncasecmp(at, node, host_size) == 0 &&
            strtoul(at + host_size, NULL, 10) - strtoul(colon + 1, NULL, 10) < TOPOLOGY_PORTS) {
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

void profile_apply(struct ctl *ctl)
{
    static char dir[VFS_PATH_BYTES_MAX];
    static char paths[FILE_COUNT - 1][VFS_PATH_BYTES_MAX];
    static char saved[4096];
    struct buf text = {0};
    bool has_tls = ctl->tls_ca != NULL || ctl->tls_certificate != NULL || ctl->tls_key != NULL;
    bool has_addresses = ctl->controllers != NULL && ctl->controllers[0] != '\0';
    bool exists = !(has_tls && has_addresses) && profile_dir(dir) &&
                  read_file(dir, names[FILE_COUNT - 1], &text) == 0 && text.size > 0;
    if (exists) {
        (void)snprintf(saved, sizeof(saved), "%.*s", (int)text.size, (const char *)text.data);
        saved[strcspn(saved, " \r\n")] = '\0';
        ctl->controllers = has_addresses ? ctl->controllers : saved;
    }
    buf_deinit(&text);
    if (!exists || has_tls ||
        (variable("SHARDKV_PROFILE") == NULL && !shares_node(ctl->controllers, saved))) {
        return;
    }
    for (size_t i = 0; i < FILE_COUNT - 1; i++) {
        (void)!vfs_path(paths[i], dir, names[i]); /* the longest name has fit */
    }
    ctl->tls_ca = paths[0];
    ctl->tls_certificate = paths[1];
    ctl->tls_key = paths[2];
    ctl->profile = dir;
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
    for (size_t i = FILE_COUNT; i-- > 0 && error == 0;) {
        char from[VFS_PATH_BYTES_MAX];
        char to[VFS_PATH_BYTES_MAX];
        error = vfs_path(from, dir, names[i]);
        error = error != 0 ? error : vfs_path(to, aside, names[i]);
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
    const struct bytes files[FILE_COUNT] = {contents->ca, contents->certificate, contents->key,
                                            buf_view(&line)};
    int error = 0;
    if (read_file(dir, names[0], &former_ca) == 0 &&
        !ca_bundle_has_signed(contents->ca, buf_view(&former_ca))) {
        error = set_aside(ctl, dir);
    }
    for (size_t i = 0; i < FILE_COUNT && error == 0; i++) {
        error = issuer_save(dir, names[i], files[i]);
    }
    buf_deinit(&former_ca);
    buf_deinit(&line);
    return error == 0 ? CTL_DONE
                      : ctl_fail(ctl, CTL_NOT_DONE,
                                 "the cluster is initialized, but its credentials cannot be saved "
                                 "in %s: %s; set SHARDKV_PROFILE and repeat this command",
                                 dir, err_text(error));
}
