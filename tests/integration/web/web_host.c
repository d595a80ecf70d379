/* Serves DIR/report.json through web_open, and merged metrics through an exporter.
 *
 *   web_host DIR WEB_ADDRESS METRICS_ADDRESS [CA CERTIFICATE KEY]
 *
 * It prints "ready", answers each line of standard input with one line, and exits at its end:
 *
 *   confirm, enable, disable   confirm the access rules; enable or disable authorization
 *   user NAME, admin NAME      add a user without permissions, or an administrator; print its token
 *   delete NAME                delete a user
 *   revoke PATH                revoke a certificate
 *   source PORT                merge the metrics on this port as those of the next group, from 0
 *   slow                       make each report take two seconds
 *   calls                      print the number of reports so far */
#include "base/assert.h"
#include "node/web/metrics.h"
#include "node/web/web.h"
#include "server/auth/certificate.h"
#include "server/monitor/http/exporter.h"

#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { REPORT_BYTES_MAX = 64 * 1024 * 1024, SOURCES_MAX = 8 };

struct web_host {
    char report_path[PATH_MAX];
    struct auth *auth;
    struct roles roles;
    atomic_uint calls;
    atomic_bool is_slow;
    struct metrics_source sources[SOURCES_MAX];
    atomic_size_t source_count;
};

static void check(int error, const char *what)
{
    if (error != 0) {
        fprintf(stderr, "web_host: %s: %s\n", what, err_name(error));
        exit(1);
    }
}

static void report(void *context, struct buf *json)
{
    struct web_host *host = context;
    host->calls++;
    if (host->is_slow) {
        sleep(2);
    }
    check(vfs_read_all(vfs_system(), host->report_path, REPORT_BYTES_MAX, json), "report");
}

static void merge(void *context, struct buf *out)
{
    struct web_host *host = context;
    metrics_merge(host->sources, host->source_count, out);
}

static void change_roles(struct web_host *host, struct roles_change change, const char *user)
{
    char why[256] = "";
    snprintf(change.user, sizeof(change.user), "%s", user);
    snprintf(change.by, sizeof(change.by), "root");
    check(roles_change(&host->roles, &change, why, sizeof(why)), why);
    struct buf encoded = {0};
    roles_encode(&host->roles, &encoded);
    auth_take_roles(host->auth, buf_view(&encoded));
    buf_deinit(&encoded);
}

static void add_user(struct web_host *host, const char *name, bool is_admin)
{
    char token[TOKEN_TEXT_BYTES_MAX];
    uint8_t stored[ROLES_TOKEN_BYTES];
    token_make(name, token, stored);
    change_roles(host,
                 (struct roles_change){.kind = ROLES_USER_ADD, .token = {stored, sizeof(stored)}},
                 name);
    if (is_admin) {
        change_roles(host, (struct roles_change){.kind = ROLES_USER_GRANT, .role = ROLES_ADMIN},
                     name);
    }
    printf("%s", token);
}

static void revoke_certificate(struct web_host *host, const char *path)
{
    struct certificate certificate;
    check(certificate_read(path, &certificate), path);
    struct buf id = {0};
    certificate_id_encode(&certificate.id, &id);
    change_roles(
        host, (struct roles_change){.kind = ROLES_CERTIFICATE_REVOKE, .certificate = buf_view(&id)},
        "");
    buf_deinit(&id);
}

static void run_command(struct web_host *host, const char *command, const char *argument)
{
    if (strcmp(command, "confirm") == 0) {
        auth_confirm(host->auth, AUTH_OWN_CONTROLLERS);
    } else if (strcmp(command, "enable") == 0) {
        change_roles(host, (struct roles_change){.kind = ROLES_ENABLE}, "");
    } else if (strcmp(command, "disable") == 0) {
        change_roles(host, (struct roles_change){.kind = ROLES_DISABLE}, "");
    } else if (strcmp(command, "user") == 0 || strcmp(command, "admin") == 0) {
        add_user(host, argument, strcmp(command, "admin") == 0);
    } else if (strcmp(command, "delete") == 0) {
        change_roles(host, (struct roles_change){.kind = ROLES_USER_DELETE}, argument);
    } else if (strcmp(command, "revoke") == 0) {
        revoke_certificate(host, argument);
    } else if (strcmp(command, "source") == 0) {
        size_t index = host->source_count;
        ASSERT(index < SOURCES_MAX);
        host->sources[index] = (struct metrics_source){
            .group_id = index, .replica_id = 1, .port = (uint16_t)strtoul(argument, NULL, 10)};
        host->source_count++;
    } else if (strcmp(command, "slow") == 0) {
        host->is_slow = true;
    } else if (strcmp(command, "calls") == 0) {
        printf("%u", host->calls);
    } else {
        check(ERR_INVALID, command);
    }
}

int main(int argc, char **argv)
{
    if (argc != 4 && argc != 7) {
        fprintf(stderr, "usage: web_host DIR WEB_ADDRESS METRICS_ADDRESS [CA CERTIFICATE KEY]\n");
        return 2;
    }
    static struct web_host host;
    bool has_tls = argc == 7;
    struct rpc_tls_files files = {0};
    if (has_tls) {
        files = (struct rpc_tls_files){.ca = argv[4], .certificate = argv[5], .key = argv[6]};
    }
    snprintf(host.report_path, sizeof(host.report_path), "%s/report.json", argv[1]);
    roles_init(&host.roles);
    char why[256] = "";
    const struct auth_options auth = {.vfs = vfs_system(), .dir = argv[1], .uses_tls = has_tls};
    check(auth_create(&auth, &host.auth, why, sizeof(why)), why);

    const struct web_options options = {.address = argv[2],
                                        .tls = has_tls ? &files : NULL,
                                        .auth = host.auth,
                                        .report = report,
                                        .context = &host};
    const struct exporter_security security = {.tls = files, .wants_tls = true};
    struct web *web = NULL;
    struct exporter *exporter = NULL;
    check(web_open(&options, &web), "web_open");
    check(exporter_open(argv[3], has_tls ? &security : NULL, merge, &host, &exporter),
          "exporter_open");

    setvbuf(stdout, NULL, _IOLBF, 0);
    puts("ready");
    for (char line[PATH_MAX]; fgets(line, sizeof(line), stdin) != NULL;) {
        line[strcspn(line, "\n")] = '\0';
        char *argument = line;
        const char *command = strsep(&argument, " ");
        run_command(&host, command, argument != NULL ? argument : "");
        puts("");
    }
    exporter_close(exporter);
    web_close(web);
    auth_destroy(host.auth);
    roles_deinit(&host.roles);
    return 0;
}
