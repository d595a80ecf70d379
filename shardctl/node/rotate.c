/* See rotate.h.
 *
 * `cert status` also shows up to 100 certificates that block a rotation. A certificate leaves the
 * list when it is renewed with the same key or revoked, or its user is deleted. An expired one
 * stays for a week, unless its user has a later one. The controllers track the workers' first, then
 * those that expire soonest, and only count the others, by CA and month of expiry. */
#include "shardctl/node/rotate.h"

#include "cluster/control/issuer.h"
#include "proto/methods.h"
#include "shardctl/node/issue.h"
#include "shardctl/node/report.h"

#include <string.h>
#include <time.h>

#define WAIT_NS (300 * NS_PER_S)

/* takes `body` */
static int act(struct ctl *ctl, json_t *body)
{
    json_t *reply = NULL;
    int code = report_call(ctl, METHOD_CONTROLLER_ISSUE_CERTIFICATE, body, &reply);
    json_decref(reply);
    return code;
}

/* report_goal_fn */
static bool has_progressed(const json_t *report, const void *to_end, char *missing, size_t size)
{
    const json_t *certificates = json_object_get(report, "certificates");
    const char *phase = json_text(certificates, "rotation");
    const char *node = json_text(certificates, "waiting_for");
    (void)snprintf(missing, size, "the CA rotation is in the phase '%s'%s%s", phase,
                   node[0] != '\0' ? ", and needs the node " : "", node);
    return *(const bool *)to_end ? phase[0] == '\0' : strcmp(phase, "trust") != 0;
}

static int await_progress(struct ctl *ctl, bool to_end)
{
    json_t *report = NULL;
    int code = report_await(ctl, has_progressed, &to_end, WAIT_NS, &report);
    json_decref(report);
    if (code != CTL_DONE || ctl->profile == NULL) {
        return code;
    }
    code = issue_certificate(ctl, &(struct issue_options){.user = ISSUER_ADMIN,
                                                          .dir = ctl->profile,
                                                          .ttl_ns = ISSUER_TTL_MS_MAX * NS_PER_MS,
                                                          .is_silent = true});
    ctl_disconnect(ctl);
    return code != CTL_DONE ? code : ctl_connect(ctl);
}

int rotate_await_trust(struct ctl *ctl)
{
    return await_progress(ctl, false);
}

int rotate_finish(struct ctl *ctl, bool force)
{
    int code = act(ctl, json_pack("{s:s, s:b}", "action", "finish", "force", force));
    return code != CTL_DONE ? code : await_progress(ctl, true);
}

static const char *time_text(uint64_t ms, char out[32])
{
    struct tm parts = {0};
    (void)gmtime_r(&(time_t){(time_t)(ms / 1000)}, &parts);
    return strftime(out, 32, "%Y-%m-%dT%H:%M:%SZ", &parts) > 0 ? out : "?";
}

static void print_certificates(const json_t *certificates)
{
    char text[32];
    const char *phase = json_text(certificates, "rotation");
    const char *node = json_text(certificates, "waiting_for");
    const json_t *issued = json_object_get(certificates, "issued");
    printf("CA expires: %s\nrotation: %s%s%s\n",
           time_text(json_uint(certificates, "ca_expires_at_ms"), text),
           phase[0] != '\0' ? phase : "none in progress", node[0] != '\0' ? ", waiting for " : "",
           node);
    if (json_array_size(issued) > 0) {
        printf("\n%-20s  %-32s  USER\n", "EXPIRES", "SERIAL");
    }
    for (size_t i = 0; i < json_array_size(issued); i++) {
        const json_t *record = json_array_get(issued, i);
        char summary[64];
        uintmax_t count = json_uint(record, "count");
        (void)snprintf(summary, sizeof(summary), "%ju untracked certificates", count);
        printf("%s  %-32s  %s%s\n", time_text(json_uint(record, "expires_at_ms"), text),
               json_text(record, "serial"), count != 0 ? summary : json_text(record, "user"),
               json_flag(record, "needs_reissue") ? " (old CA)" : "");
    }
    if (json_uint(certificates, "omitted") != 0) {
        printf("and %ju more\n", (uintmax_t)json_uint(certificates, "omitted"));
    }
    if (strcmp(phase, "reissue") == 0) {
        printf("\nRenew every application's files with 'shardctl cert issue' and install them.\n"
               "Then run 'shardctl cert rotate finish'.\n");
    }
}

/* gives *out */
static int fetch_certificates(struct ctl *ctl, json_t **out)
{
    json_t *report = NULL;
    int code = report_fetch(ctl, &report);
    *out = json_incref(json_object_get(report, "certificates"));
    json_decref(report);
    if (code != CTL_DONE || json_is_object(*out)) {
        return code;
    }
    return ctl_fail(ctl, CTL_NOT_DONE, "this cluster uses no built-in CA; use your own CA's tools");
}

int rotate_print_status(struct ctl *ctl)
{
    json_t *certificates = NULL;
    int code = fetch_certificates(ctl, &certificates);
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_incref(certificates));
    } else if (code == CTL_DONE) {
        print_certificates(certificates);
    }
    json_decref(certificates);
    return code;
}

int rotate_command(struct ctl *ctl, const char *step, bool force)
{
    bool begins = step != NULL && strcmp(step, "begin") == 0;
    if (begins ? force : step == NULL || strcmp(step, "finish") != 0) {
        return ctl_usage(ctl, "usage: shardctl cert rotate begin | rotate finish [--force]");
    }
    json_t *certificates = NULL;
    int code = fetch_certificates(ctl, &certificates);
    json_decref(certificates);
    code = code == CTL_DONE && begins ? act(ctl, json_pack("{s:s}", "action", "rotate")) : code;
    code = code == CTL_DONE ? rotate_await_trust(ctl) : code;
    code = code == CTL_DONE && !begins ? rotate_finish(ctl, force) : code;
    return code == CTL_DONE ? rotate_print_status(ctl) : code;
}
