/* This node's key and certificate. The key never leaves the node. */
#include "node/agent_internal.h"

#include "base/min_max.h"
#include "cluster/control/issuer.h"

#include <time.h>

enum { PEM_BYTES_MAX = 64 * 1024, DATE_BYTES = 32 };

static uint64_t wall_ms(void)
{
    return clock_wall_ns(clock_system()) / NS_PER_MS;
}

static struct issuer_summary summarize_file(const char *path)
{
    struct issuer_summary summary = {0};
    struct buf pem = {0};
    if (vfs_read_all(vfs_system(), path, PEM_BYTES_MAX, &pem) == 0) {
        summary = issuer_summarize(buf_view(&pem));
    }
    buf_deinit(&pem);
    return summary;
}

struct issuer_summary agent__read_certificate(const struct agent *agent)
{
    return agent->security == AGENT_BUILTIN_CA ? summarize_file(agent->tls.certificate)
                                               : (struct issuer_summary){0};
}

static const char *date_text(uint64_t unix_ms, char out[DATE_BYTES])
{
    time_t seconds = (time_t)(unix_ms / 1000);
    struct tm utc;
    return gmtime_r(&seconds, &utc) != NULL && strftime(out, DATE_BYTES, "%FT%TZ", &utc) > 0 ? out
                                                                                             : "?";
}

bool agent__report_dates(struct agent *agent)
{
    if (agent->security != AGENT_OWN_CA) {
        return false;
    }
    const struct issuer_summary own = summarize_file(agent->tls.certificate);
    uint64_t now_ms = node_link_time_ms(clock_system());
    if (own.expires_ms == 0 || (own.starts_ms <= now_ms && now_ms < own.expires_ms)) {
        return false;
    }
    char dates[3][DATE_BYTES];
    agent__set_problem(
        agent, "node.certificate_not_valid",
        "the clock shows %s, but this node's certificate is valid from %s to %s; "
        "correct the clock or renew the certificate, and the node continues by itself",
        date_text(now_ms, dates[0]), date_text(own.starts_ms, dates[1]),
        date_text(own.expires_ms, dates[2]));
    return true;
}

/* A tool that renews certificates does so well before the last tenth of their lifetime. */
json_t *agent__expiry_fault(const struct agent *agent)
{
    if (agent->security != AGENT_OWN_CA) {
        return NULL;
    }
    const struct issuer_summary own = summarize_file(agent->tls.certificate);
    uint64_t margin_ms = min_of((own.expires_ms - own.starts_ms) / 10, 14 * ISSUER_DAY_MS);
    char date[DATE_BYTES];
    if (own.expires_ms == 0 || node_link_time_ms(clock_system()) + margin_ms < own.expires_ms) {
        return NULL;
    }
    return json_sprintf("its certificate expires at %s; renew the file that --tls-cert names",
                        date_text(own.expires_ms, date));
}

static int save(const struct agent *agent, const char *name, struct bytes pem)
{
    char dir[VFS_PATH_BYTES_MAX];
    int error = vfs_path(dir, agent->dir, "tls");
    error = error != 0 ? error : vfs_make_dirs(vfs_system(), dir);
    return error != 0 ? error : issuer_save(dir, name, pem);
}

json_t *agent__public_key(struct agent *agent)
{
    struct buf key = {0};
    struct buf public_key = {0};
    int error = vfs_read_all(vfs_system(), agent->tls.key, PEM_BYTES_MAX, &key);
    if (error == ERR_NOT_FOUND) {
        issuer_create_key(&key);
        error = save(agent, "node.key", buf_view(&key));
    }
    error = error != 0 ? error : issuer_public_key(buf_view(&key), &public_key);
    json_t *json = error == 0 ? json_of_buf(&public_key) : NULL;
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_DISK, "cannot use %s: %s", agent->tls.key, err_text(error));
    }
    buf_deinit(&key);
    buf_deinit(&public_key);
    return json;
}

int agent__save_certificate(struct agent *agent, const json_t *object)
{
    int error = save(agent, "ca.pem", bytes_of_string(json_text(object, "ca")));
    error = error != 0 ? error
                       : save(agent, "node.pem", bytes_of_string(json_text(object, "certificate")));
    if (agent->rpc != NULL) {
        rpc_reload_tls(agent->rpc);
        supervisor_reload(agent->supervisor);
    }
    return error;
}

void agent__create_ca(const struct agent *agent, json_t *bootstrap)
{
    struct buf certificate = {0};
    struct buf key = {0};
    char token_key[2 * JOIN_KEY_BYTES + 1];
    char host[ADDRESS_BYTES_MAX];
    issuer_create_ca(wall_ms(), &certificate, &key);
    join_key_format(&agent->settings.token_key, token_key);
    topology_host(agent->address, host);
    uint64_t token_ttl_ms = json_uint(bootstrap, "token_ttl_ms");
    (void)json_object_update_new(
        bootstrap, json_pack("{s:o, s:o, s:s, s:I, s:s, s:[s]}", "ca", json_of_buf(&certificate),
                             "ca_key", json_of_buf(&key), "token_key", token_key, "token_ttl_ms",
                             (json_int_t)(token_ttl_ms != 0 ? token_ttl_ms : ISSUER_DAY_MS),
                             "admin", ISSUER_ADMIN, "hosts", host));
    buf_deinit(&certificate);
    buf_deinit(&key);
}

bool agent__certify_self(struct agent *agent, const json_t *bootstrap)
{
    json_t *public_key = agent__public_key(agent);
    if (public_key == NULL) {
        return false;
    }
    char host[ADDRESS_BYTES_MAX];
    struct buf certificate = {0};
    struct topology defaults;
    topology_init(&defaults);
    topology_host(agent->address, host);
    const struct issuer issuer = {bytes_of_string(json_text(bootstrap, "ca")),
                                  bytes_of_string(json_text(bootstrap, "ca_key"))};
    const struct issuer_subject subject = {.host = host,
                                           .public_key =
                                               bytes_of_string(json_string_value(public_key)),
                                           .ttl_ms = defaults.settings.certificate_ttl_ms};
    int error = issuer_sign(&issuer, &subject, wall_ms(), &certificate);
    json_t *files = json_pack("{s:s, s:o}", "ca", json_text(bootstrap, "ca"), "certificate",
                              json_of_buf(&certificate));
    error = error != 0 ? error : agent__save_certificate(agent, files);
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_DISK, "cannot write %s: %s", agent->tls.certificate,
                    err_text(error));
    }
    json_decref(files);
    json_decref(public_key);
    buf_deinit(&certificate);
    return error == 0;
}
