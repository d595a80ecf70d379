/* See server_data.h.
 *
 * Data put aside is never deleted before the replica has all of its group's again: should the others be lost
 * meanwhile, it may be the best there is (docs/operations/disaster-recovery.md). For the same reason nobody founds a group with a
 * replica that has data aside (replica_founding.c): its own first one may need that data. */
#include "server/server_data.h"

#include "base/log.h"
#include "base/vfs/file_lock.h"
#include "base/vfs/private_directory.h"
#include "raft/replica/storage/damage.h"
#include "server/server_notify.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

/* The most common mistake with a directory is to have made it as somebody else, and the table of
 * errors has no row for that: it is looked for by hand. */
static bool is_usable(const char *path)
{
    int error = vfs_make_dirs(vfs_system(), path);
    bool denied = faccessat(AT_FDCWD, path, R_OK | W_OK | X_OK, AT_EACCESS) != 0 &&
                  (errno == EACCES || errno == EROFS);
    if (denied) {
        server_main_complain("--data=%s: %s: user %u needs to read and write it", path,
                             errno == EROFS ? "read-only file system" : "permission denied",
                             (unsigned)geteuid());
    } else if (error != 0) {
        server_main_complain("--data=%s: cannot create the directory: %s", path, err_text(error));
    }
    return !denied && error == 0;
}

static enum server_exit lock(struct server *server)
{
    const char *dir = server->settings.data;
    int error = file_lock_take(dir, "lock", &server->data_lock);
    server->has_data_lock = error == 0;
    if (error == ERR_BUSY) {
        server_main_complain(
            "--data=%s: in use by another process: stop it, or use another directory", dir);
        return SERVER_EXIT_LOCKED;
    }
    if (error != 0) {
        server_main_complain("--data=%s: cannot lock the directory: %s", dir, err_text(error));
        return SERVER_EXIT_DISK;
    }
    return SERVER_EXIT_OK;
}

/* Nobody can give the data back: systemd must not start the process again and again. */
static enum server_exit exit_of_lost_data(void)
{
    return server_notify_is_asked() ? SERVER_EXIT_LOST : SERVER_EXIT_DISK;
}

static enum server_exit settle_damage(struct server *server)
{
    const char *dir = server->settings.data;
    char reason[DAMAGE_REASON_BYTES_MAX];
    int error = damage_read(vfs_system(), dir, reason);
    if (error == ERR_NOT_FOUND) {
        return SERVER_EXIT_OK;
    }
    if (error == 0 && server->peers.count == 1) {
        server_main_complain("--data=%s: the data is corrupt (%s), and this is the only replica "
                             "in --peers. If the group has other replicas, add them to --peers "
                             "to fetch a copy; otherwise see `recover --help`",
                             dir, reason);
        return exit_of_lost_data();
    }
    error = error != 0 ? error : damage_set_aside(vfs_system(), dir);
    if (error != 0) {
        server_main_complain("--data=%s: the data is corrupt and cannot be set aside: %s", dir,
                             err_text(error));
        return SERVER_EXIT_DISK;
    }
    log_event(LOG_WARN, "data.put_aside", "data=%s to=%s reason=\"%s\" next=%s", dir,
              DAMAGE_ASIDE_NAME, reason, "the_group_gives_this_replica_its_data_again");
    return SERVER_EXIT_OK;
}

enum server_exit server_main_cannot_open(const struct server *server, int error, const char *why)
{
    const char *dir = server->settings.data;
    const char *what = why[0] != '\0' ? why : err_text(error);
    const char *next = "";
    if (error == ERR_CORRUPT && damage_note(vfs_system(), dir, what) == 0) {
        next =
            server->peers.count == 1
                ? ". This is the only replica in --peers. If the group has other replicas, add "
                  "them to --peers; otherwise see `recover --help`"
                : ". Restart this replica to set the data aside and fetch a copy from its group";
    }
    server_main_complain("--data=%s: %s%s", dir, what, next);
    return error == ERR_CORRUPT && server->peers.count == 1 ? exit_of_lost_data()
                                                            : server_exit_of_error(error);
}

enum server_exit server_data_open(struct server *server)
{
    const char *dir = server->settings.data;
    if (!is_usable(dir)) {
        return SERVER_EXIT_DISK;
    }
    private_directory_claim(dir);
    enum server_exit code = lock(server);
    code = code != SERVER_EXIT_OK ? code : settle_damage(server);
    server->data_aside = code == SERVER_EXIT_OK && damage_is_aside(vfs_system(), dir);
    return code;
}

void server_data_tend(struct server *server, struct node *node)
{
    struct node_status status;
    if (!server->data_aside) {
        return;
    }
    node_status(node, &status);
    bool has_all = status.attention == NODE_SOUND && status.raft.leader != 0 &&
                   status.role != NODE_LEARNER && status.raft.applied >= status.raft.commit;
    if (has_all && damage_forget_aside(vfs_system(), server->settings.data) == 0) {
        server->data_aside = false;
        log_event(LOG_INFO, "data.healed", "data=%s deleted=%s", server->settings.data,
                  DAMAGE_ASIDE_NAME);
    }
}
