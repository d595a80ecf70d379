/* node.json, and what the flags may change about a node that exists already. */
#include "node/agent_internal.h"

#include "base/crc32c.h"
#include "base/host.h"
#include "base/rng.h"
#include "base/vfs/private_directory.h"
#include "cluster/control/issuer.h"
#include "node/listeners/exposure.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#define STATE_FILE "node.json"
enum { FORMAT = 1, STATE_BYTES_MAX = 1024 * 1024, DIR_BYTES_MAX = VFS_PATH_BYTES_MAX - 256 };

static const char *const security_names[] = {"none", "own-ca", "built-in-ca"};

bool agent__has_cluster(const struct agent *agent)
{
    return json_uint(agent->state, "cluster_uid") != 0 ||
           json_object_get(agent->state, "bootstrap") != NULL;
}

static json_int_t checksum_of(const json_t *state)
{
    struct buf text = {0};
    json_append(state, &text);
    uint32_t checksum = crc32c_extend(0, text.data, text.size);
    buf_deinit(&text);
    return checksum;
}

/* Without a record of the switch to TLS, a restart would serve in plaintext or create another CA. */
static bool may_save_later(const struct agent *agent)
{
    return json_uint(agent->saved_state, "cluster_uid") != 0 &&
           strcmp(json_text(agent->saved_state, "tls"), json_text(agent->state, "tls")) == 0;
}

bool agent__save_state(struct agent *agent)
{
    if (json_equal(agent->state, agent->saved_state)) {
        return true;
    }
    struct buf text = {0};
    json_t *file = json_pack("{s:i, s:I, s:O}", "format", FORMAT, "crc32c",
                             checksum_of(agent->state), "node", agent->state);
    json_append(file, &text);
    buf_append(&text, "\n", 1);
    int error = issuer_save(agent->dir, STATE_FILE, buf_view(&text));
    json_decref(file);
    buf_deinit(&text);
    if (error == 0) {
        json_decref(agent->saved_state);
        agent->saved_state = json_deep_copy(agent->state);
    } else if (may_save_later(agent)) {
        /* The replicas must keep serving on a full disk, and the next heartbeat tries again. */
        agent__set_problem(agent, "node.state_not_saved", "cannot write " STATE_FILE ": %s",
                           err_text(error));
        return true;
    } else {
        agent__fail(agent, SERVER_EXIT_DISK, "cannot write %s/" STATE_FILE ": %s", agent->dir,
                    err_text(error));
    }
    return error == 0;
}

static bool has_file(const struct agent *agent, const char *name)
{
    char path[VFS_PATH_BYTES_MAX];
    return vfs_path(path, agent->dir, name) == 0 && access(path, F_OK) == 0;
}

static bool lock_directory(struct agent *agent)
{
    const struct vfs *vfs = vfs_system();
    const char *data = agent->settings.data;
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_make_dirs(vfs, data);
    private_directory_claim(data);
    if (error != 0 || realpath(data, agent->dir) == NULL || strlen(agent->dir) > DIR_BYTES_MAX ||
        access(agent->dir, R_OK | W_OK | X_OK) != 0) {
        agent__fail(
            agent, SERVER_EXIT_DISK,
            "--data=%s: cannot use the directory; user %u needs to create, read and write it", data,
            (unsigned)geteuid());
        return false;
    }
    if (has_file(agent, "identity")) {
        agent__fail(agent, SERVER_EXIT_IDENTITY,
                    "--data=%s belongs to a server that is run by hand; give the node a directory "
                    "of its own, and see 'shardctl node adopt'",
                    data);
        return false;
    }
    error = vfs_path(path, agent->dir, "lock");
    error = error != 0 ? error : vfs->lock(vfs->context, path);
    if (error != 0) {
        agent__fail(agent, server_exit_of_error(error), "--data=%s: %s", data,
                    error == ERR_BUSY
                        ? "in use by another process: stop it, or use another directory"
                        : err_text(error));
    }
    return error == 0;
}

static bool load(struct agent *agent)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf text = {0};
    int error = vfs_path(path, agent->dir, STATE_FILE);
    error = error != 0 ? error : vfs_read_all(vfs_system(), path, STATE_BYTES_MAX, &text);
    json_t *file = error == 0 && text.size > 0
                       ? json_loadb((const char *)text.data, text.size, 0, NULL)
                       : NULL;
    json_t *state = json_object_get(file, "node");
    buf_deinit(&text);
    if (error == ERR_NOT_FOUND && !has_file(agent, "replicas")) {
        agent->state = json_pack("{s:I}", "id", (json_int_t)(rng_seed_from_system() >> 1 | 1));
    } else if (json_uint(file, "format") > FORMAT) {
        agent__fail(agent, SERVER_EXIT_FAILURE, "%s was written by a newer version; use that one",
                    path);
    } else if (json_is_object(state) &&
               (json_int_t)json_uint(file, "crc32c") == checksum_of(state)) {
        agent->state = json_incref(state);
        agent->saved_state = json_deep_copy(state);
    } else {
        agent__fail(agent, SERVER_EXIT_DISK,
                    "%s is missing, unreadable or corrupt; nothing was changed. If the other nodes "
                    "have the data, move %s away and join again with a new token",
                    path, agent->dir);
    }
    json_decref(file);
    return agent->state != NULL;
}

json_t *agent__read_state(const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    json_t *file = vfs_path(path, dir, STATE_FILE) == 0 ? json_load_file(path, 0, NULL) : NULL;
    json_t *state = json_object_get(file, "node");
    bool is_valid =
        json_is_object(state) && (json_int_t)json_uint(file, "crc32c") == checksum_of(state);
    state = is_valid ? json_incref(state) : NULL;
    json_decref(file);
    return state;
}

static bool is_alone(const struct agent *agent)
{
    return json_array_size(json_object_get(agent->state, "neighbors")) == 0;
}

static bool choose_security(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    const char *stored = agent__has_cluster(agent) ? json_text(agent->state, "tls") : "";
    bool was_builtin = strcmp(stored, security_names[AGENT_BUILTIN_CA]) == 0;
    bool was_own = strcmp(stored, security_names[AGENT_OWN_CA]) == 0;
    const char *problem = NULL;
    agent->security = settings->tls.ca != NULL             ? AGENT_OWN_CA
                      : settings->has_token || was_builtin ? AGENT_BUILTIN_CA
                                                           : AGENT_PLAINTEXT;
    if (was_own && agent->security != AGENT_OWN_CA) {
        problem = "this node uses your own CA; start it with --tls-ca, --tls-cert and --tls-key";
    } else if (stored[0] != '\0' && !was_builtin && settings->has_token && !is_alone(agent)) {
        problem = "a cluster of several insecure nodes cannot switch to --token; restart all nodes "
                  "with your own CA instead";
    } else if (settings->metrics_tls &&
               (agent->security == AGENT_PLAINTEXT || settings->metrics == NULL)) {
        problem = "--metrics-tls requires --metrics, and --token or --tls-ca";
    }
    if (problem != NULL) {
        agent__fail(agent, SERVER_EXIT_USAGE, "%s", problem);
        return false;
    }
    static const char *const names[] = {"ca.pem", "node.pem", "node.key"};
    for (size_t i = 0; i < 3; i++) {
        (void)snprintf(agent->tls_paths[i], VFS_PATH_BYTES_MAX, "%s/tls/%s", agent->dir, names[i]);
    }
    agent->tls =
        agent->security != AGENT_BUILTIN_CA
            ? settings->tls
            : (struct rpc_tls_files){agent->tls_paths[0], agent->tls_paths[1], agent->tls_paths[2]};
    return true;
}

/* Whether --join names this machine, and the stored address belongs to another. */
static bool has_new_entry(const struct agent_settings *settings, const char *stored)
{
    if (settings->join_count == 0 || host_scope_of(stored) != HOST_REMOTE) {
        return false;
    }
    for (uint32_t i = 0; i < settings->join_count; i++) {
        if (host_scope_of(settings->join[i]) != HOST_REMOTE) {
            return true;
        }
    }
    return false;
}

/* The address changes with --listen, or if this machine is now another entry of --join. */
static bool choose_address(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    bool is_registered = agent__has_cluster(agent) || agent_has_certificate(agent->dir);
    const char *stored = is_registered ? json_text(agent->state, "address") : "";
    bool may_grow = is_alone(agent) && strcmp(json_text(agent->state, "tls"), "none") == 0;
    if (stored[0] != '\0' && settings->listen == NULL && !(may_grow && settings->join_count > 0) &&
        !has_new_entry(settings, stored)) {
        (void)snprintf(agent->address, sizeof(agent->address), "%s", stored);
    } else if (!agent_choose_address(settings, agent->address)) {
        agent->exit_code = SERVER_EXIT_USAGE;
        return false;
    }
    /* Once certificates or other nodes name the stored address, agent__move changes it. */
    if (stored[0] == '\0' || may_grow || json_object_get(agent->state, "bootstrap") != NULL) {
        (void)json_object_set_new(agent->state, "address", json_string(agent->address));
    }
    char why[512];
    if (agent_check_exposure(settings, agent->address, agent->security != AGENT_PLAINTEXT, why,
                             sizeof(why)) != 0) {
        agent__fail(agent, SERVER_EXIT_USAGE, "%s", why);
        return false;
    }
    return true;
}

/* A single plaintext node that is restarted with a token gets a CA, so that others can join it. */
static bool secure_single_node(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    if (settings->join_count > 0 && strcmp(settings->join[0], agent->address) != 0) {
        agent__fail(agent, SERVER_EXIT_IDENTITY,
                    "--data=%s holds a single-machine cluster, which cannot merge with another. To "
                    "keep its data, put %s first in --join on all machines; otherwise use an empty "
                    "directory",
                    settings->data, agent->address);
        return false;
    }
    json_t *bootstrap = json_object_get(agent->state, "bootstrap");
    if (bootstrap == NULL) {
        bootstrap = json_object();
        (void)json_object_set_new(agent->state, "bootstrap", bootstrap);
    }
    agent__create_ca(agent, bootstrap);
    return true;
}

bool agent__open_state(struct agent *agent)
{
    if (!lock_directory(agent) || !load(agent) || !choose_security(agent) ||
        !choose_address(agent) || !agent__check_fingerprint(agent)) {
        return false;
    }
    agent->id = json_uint(agent->state, "id");
    if (agent__has_cluster(agent) && agent->security == AGENT_BUILTIN_CA &&
        strcmp(json_text(agent->state, "tls"), security_names[AGENT_PLAINTEXT]) == 0 &&
        !secure_single_node(agent)) {
        return false;
    }
    (void)json_object_set_new(agent->state, "tls", json_string(security_names[agent->security]));
    char path[VFS_PATH_BYTES_MAX];
    if (!agent__save_state(agent)) {
        return false;
    }
    /* A controller's directory holds the CA's key. */
    if (vfs_path(path, agent->dir, "replicas") != 0 || vfs_make_dirs(vfs_system(), path) != 0 ||
        chmod(path, S_IRWXU) != 0) {
        agent__fail(agent, SERVER_EXIT_DISK, "cannot create %s: %s", path, strerror(errno));
        return false;
    }
    return true;
}
