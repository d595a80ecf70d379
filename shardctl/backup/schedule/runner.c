/* The runner of scheduled backups. The follower's threads write the journal, and the main thread
 * takes, verifies and prunes backups. The process exits on an error that another machine may not
 * have, and the controllers then choose the next node.
 *
 * A node that failed is tried again after 30 seconds, and a failed prune at least every hour. A
 * verification error stays until a verification succeeds. If backups are encrypted, the runner
 * takes one when a CA rotation begins or finishes. Its user can read all keys and users, and a
 * restore leaves that user out. No command prints the schedule's keys. */
#include "shardctl/backup/schedule/schedule.h"

#include "backup/storage/fence.h"
#include "base/crc32c.h"
#include "base/threads/thread.h"
#include "cluster/control/json_call.h"
#include "shardctl/backup/schedule/lease.h"
#include "shardctl/backup/schedule/marker.h"

#include <malloc.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#define CHECK_EVERY_NS  (10 * NS_PER_S)
#define RETRY_NS        (10 * NS_PER_S)
#define VERIFY_EVERY_MS (UINT64_C(23) * 3600 * 1000) /* so that a daily backup is never too early */
enum { UNFINISHED_CHECK_MS = 60 * 1000 }; /* the listing does not show when a backup finishes */
enum { PRUNE_WAIT_MS_MIN = 10 * 1000, PRUNE_WAIT_MS_MAX = 3600 * 1000 };
enum { FAILURES_MAX = 3, FD_PATH_BYTES = 32, TEXT_MAX = 1024 };
/* The program and the rows in flight need the rest of the runner's memory. */
enum { CHANGES_DIVISOR = 5, MERGE_DIVISOR = 6, MMAP_THRESHOLD_BYTES = 3 * BACKUP_BLOCK_BYTES };

struct runner {
    struct ctl ctl; /* a copy, because the follower's threads use the original */
    struct place_address address;
    struct fence fence;
    struct rate rate;
    uint64_t memory_bytes; /* its share of the node's --memory */
    uint64_t every_ms;
    uint64_t retention_ms;
    char key_path[FD_PATH_BYTES];
    char token_path[FD_PATH_BYTES];
    char marker[BACKUP_PATH_BYTES_MAX];
    struct follower *follower;
    uint32_t failure_count; /* of consecutive backups */
    uint64_t prune_wait_ms; /* until the next attempt; 0: the last one succeeded */
    uint64_t verified_ms;   /* of the last attempt; 0: one is due */
    char verify_error[TEXT_MAX];
    bool distrusts_backups; /* until the next one, which is full */
};

/* What the destination holds. */
struct survey {
    uint64_t chain;
    uint64_t wait_ms; /* until the next backup */
    bool needs_full;
    uint64_t ca_crc; /* of the CA in the newest backup; 0: none */
    uint64_t keep_count;
    uint64_t listing_crc;
    bool has_unfinished;
    char manifest[BACKUP_PATH_BYTES_MAX]; /* of the newest backup */
};

static uint64_t wall_ms(void)
{
    return clock_wall_ns(clock_system()) / NS_PER_MS;
}

/* A time in the future comes from a wrong clock, and must not postpone any work. */
static uint64_t age_ms(uint64_t time_ms)
{
    uint64_t now_ms = wall_ms();
    return now_ms >= time_ms ? now_ms - time_ms : UINT64_MAX;
}

static uint64_t ca_crc_of(const struct manifest *manifest)
{
    json_t *saved = manifest->ca != NULL ? json_loads(manifest->ca, 0, NULL) : NULL;
    const char *certificate = json_text(saved, "ca");
    uint32_t crc = crc32c_extend(0, certificate, strlen(certificate));
    const char *next = json_text(json_object_get(saved, "next"), "ca");
    crc = crc32c_extend(crc, next, strlen(next));
    const char *lost = json_text(saved, "lost");
    crc = crc32c_extend(crc, lost, strlen(lost));
    json_decref(saved);
    return crc;
}

/* The journal does not record the CA, so a restore would lack a new one or revive a retired one. */
static bool has_outdated_ca(const struct survey *survey)
{
    return survey->ca_crc != 0 && survey->ca_crc != lease_ca_crc();
}

/* Of the names in the destination; 0: they cannot be listed. */
static uint32_t listing_crc(struct place *place)
{
    struct place_names names = {0};
    uint32_t crc = 0;
    bool is_listed = place->ops->list(place, "", &names);
    for (size_t i = 0; is_listed && i < names.count; i++) {
        crc = crc32c_extend(crc, names.items[i], strlen(names.items[i]));
    }
    place_names_deinit(&names);
    return crc;
}

static struct survey take_survey(struct runner *runner)
{
    struct place *place = marker_open_place(&runner->address, runner->marker);
    struct catalog catalog = {0};
    struct journal_head chain;
    uint32_t crc = listing_crc(place);
    if (!catalog_read(place, &catalog)) {
        lease_fail("cannot read %s: %s", place->path, place->why);
    }
    follower_chain(runner->follower, &chain);
    const struct catalog_entry *newest = catalog_newest(&catalog);
    const struct catalog_entry *full = newest;
    /* BACKUP_CHAIN_MAX limits each shard's chain, but not the number of ancestors. */
    for (size_t i = 0; full != NULL && full->manifest.parent != 0 && i < catalog.count; i++) {
        full = catalog_parent(&catalog, full);
    }
    struct survey survey = {.chain = chain.chain, .needs_full = true, .listing_crc = crc};
    survey.has_unfinished = catalog.count > 0 && catalog.entries[0].error == ERR_NOT_FOUND;
    if (full == NULL || runner->distrusts_backups) {
        lease_withdraw_point();
    } else {
        uint64_t time_ms = manifest_time_ms(&newest->manifest);
        uint64_t age = age_ms(time_ms);
        bool is_continued = journal_continues(&chain, &newest->manifest) && age != UINT64_MAX;
        lease_report_time("last_backup_at_ms", time_ms);
        lease_report_journal(runner->follower, is_continued ? chain.chain : 0, time_ms);
        survey.wait_ms = is_continued && age < runner->every_ms ? runner->every_ms - age : 0;
        if (saved_policy_is_denied(&newest->manifest.policy)) {
            survey.wait_ms = 0; /* a manual backup without the users and the CA */
        }
        survey.needs_full = age_ms(manifest_time_ms(&full->manifest)) >= runner->retention_ms / 2;
        survey.ca_crc = ca_crc_of(&newest->manifest);
        survey.keep_count = retention_count(&catalog, runner->retention_ms, runner->every_ms);
        place_name(newest->folder, BACKUP_MANIFEST_NAME, survey.manifest);
    }
    journal_head_deinit(&chain);
    catalog_deinit(&catalog);
    place_close(place);
    return survey;
}

static bool take_backup(struct runner *runner, bool is_full)
{
    const struct backup_options options = {.rate = runner->rate,
                                           .whole = is_full,
                                           .merge_bytes_max = runner->memory_bytes / MERGE_DIVISOR};
    if (backup_take(&runner->ctl, &runner->address, &options) != CTL_DONE) {
        if (++runner->failure_count == FAILURES_MAX) {
            lease_fail("%s", ctl_last_failure());
        }
        lease_report_text("error", ctl_last_failure());
        thread_sleep_ns(RETRY_NS);
        return false;
    }
    runner->failure_count = 0;
    runner->distrusts_backups = false;
    runner->verified_ms = is_full ? 0 : runner->verified_ms;
    return true;
}

/* After a new fault, the runner starts over with files that depend on no earlier one. A known fault
 * stays reported until its file is pruned or repaired. */
static void verify(struct runner *runner)
{
    char fault[BACKUP_WHY_BYTES] = "";
    char text[TEXT_MAX] = "";
    runner->verified_ms = wall_ms();
    if (backup_verify(&runner->ctl, &runner->address, fault) == CTL_DONE) {
        lease_report_time("verified_at_ms", runner->verified_ms);
    } else {
        (void)snprintf(text, sizeof(text), "verification failed: %s; run 'shardctl backup verify'",
                       fault[0] != '\0' ? fault : ctl_last_failure());
        runner->distrusts_backups = strcmp(text, runner->verify_error) != 0;
    }
    if (runner->distrusts_backups) {
        lease_withdraw_point();
        follower_restart_chain(runner->follower);
    }
    memcpy(runner->verify_error, text, sizeof(text));
    lease_report_text("verify_error", text);
}

static void prune(struct runner *runner, uint64_t keep_count)
{
    const struct retention_policy policy = {.keep_count = keep_count, .now_ms = wall_ms()};
    bool is_done = backup_prune(&runner->ctl, &runner->address, &policy, false) == CTL_DONE;
    lease_report_text("error", is_done ? "" : ctl_last_failure());
    runner->verified_ms = is_done ? runner->verified_ms : 0;
    uint64_t wait_ms = 2 * runner->prune_wait_ms + PRUNE_WAIT_MS_MIN;
    runner->prune_wait_ms = is_done ? 0 : wait_ms < PRUNE_WAIT_MS_MAX ? wait_ms : PRUNE_WAIT_MS_MAX;
}

/* Whether no backup has appeared or disappeared. */
static bool is_current(const struct runner *runner, const struct survey *survey)
{
    struct place *place = marker_open_place(&runner->address, runner->marker);
    struct place_source *source = place->ops->read_open(place, survey->manifest);
    bool is_same = source != NULL;
    if (is_same) {
        place->ops->read_close(source);
        is_same = listing_crc(place) == survey->listing_crc;
    }
    place_close(place);
    return is_same;
}

/* Returns when a backup is due, or the survey is outdated. */
static void rest(const struct runner *runner, const struct survey *survey)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    bool is_brief = survey->has_unfinished && survey->wait_ms > UNFINISHED_CHECK_MS;
    uint64_t until_ns = now_ns + (is_brief ? UNFINISHED_CHECK_MS : survey->wait_ms) * NS_PER_MS;
    uint64_t checked_ns = now_ns;
    while (now_ns < until_ns && follower_progress(runner->follower).chain == survey->chain &&
           !has_outdated_ca(survey)) {
        thread_sleep_ns(until_ns - now_ns < NS_PER_S ? until_ns - now_ns : NS_PER_S);
        now_ns = clock_now_ns(clock_system());
        if (now_ns - checked_ns >= CHECK_EVERY_NS) {
            checked_ns = now_ns;
            until_ns = is_current(runner, survey) ? until_ns : 0;
        }
    }
}

_Noreturn static void work(struct runner *runner)
{
    for (bool needs_upkeep = true;;) {
        struct survey survey = take_survey(runner);
        if (survey.wait_ms == 0 || has_outdated_ca(&survey)) {
            needs_upkeep = take_backup(runner, survey.needs_full);
            survey = take_survey(runner);
        }
        if (needs_upkeep && survey.keep_count > 0) {
            prune(runner, survey.keep_count);
            if (age_ms(runner->verified_ms) >= VERIFY_EVERY_MS) {
                verify(runner);
            }
            needs_upkeep = false;
        } else if (runner->prune_wait_ms != 0 && runner->prune_wait_ms < survey.wait_ms) {
            survey.wait_ms = runner->prune_wait_ms;
            rest(runner, &survey);
            survey = take_survey(runner);
            if (survey.wait_ms != 0 && survey.keep_count > 0) {
                prune(runner, survey.keep_count);
            }
        } else {
            rest(runner, &survey);
        }
    }
}

/* ---- startup ---- */

/* Returns the path of a file in memory, or NULL if the secret is "". */
static const char *secret_file(const char *secret, char path[FD_PATH_BYTES])
{
    if (secret[0] == '\0') {
        return NULL;
    }
    int fd = memfd_create("secret", MFD_CLOEXEC);
    if (fd < 0 || write(fd, secret, strlen(secret)) != (ssize_t)strlen(secret)) {
        lease_fail("cannot create a file in memory; allow the system call memfd_create");
    }
    (void)snprintf(path, FD_PATH_BYTES, "/proc/self/fd/%d", fd);
    return path;
}

/* Before any thread starts, because it changes the environment. */
static void configure(struct runner *runner, struct ctl *ctl, const json_t *grant)
{
    const json_t *schedule = json_object_get(grant, "schedule");
    const json_t *progress = json_object_get(grant, "progress");
    const json_t *secrets = json_object_get(schedule, "secret_key");
    json_t *environment = json_object_get(secrets, "environment");
    for (void *at = json_object_iter(environment); at != NULL;
         at = json_object_iter_next(environment, at)) {
        const char *name = json_object_iter_key(at);
        /* Other variables could select a program to run, as through AWS_CONFIG_FILE. */
        if (strncmp(name, "AWS_", 4) == 0 && strstr(name, "_FILE") == NULL) {
            (void)setenv(name, json_text(environment, name), 1);
        }
    }
    (void)unsetenv("SHARDKV_TOKEN");
    (void)setpriority(PRIO_PROCESS, 0, 0); /* the node's raised priority is meant for replicas */
    /* Otherwise each thread keeps the large buffers that it has freed. */
    (void)mallopt(M_ARENA_MAX, 1);
    (void)mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
    (void)mallopt(M_TRIM_THRESHOLD, 2 * MMAP_THRESHOLD_BYTES);
    runner->memory_bytes = json_uint(grant, "memory_bytes");
    ctl->ignores_profile = true;
    ctl->token_file = secret_file(json_text(grant, "token"), runner->token_path);
    runner->address = (struct place_address){
        .path = json_text(schedule, "destination"),
        .endpoint = json_string_value(json_object_get(schedule, "endpoint")),
        .key_file = secret_file(json_text(secrets, "encryption"), runner->key_path),
        .fence = &runner->fence};
    runner->every_ms = json_uint(schedule, "every_ms");
    runner->retention_ms = json_uint(schedule, "retention_ms");
    runner->verified_ms = json_uint(progress, "verified_at_ms");
    (void)snprintf(runner->marker, sizeof(runner->marker), "%s", json_text(progress, "marker"));
    (void)snprintf(runner->verify_error, TEXT_MAX, "%s", json_text(progress, "verify_error"));
    runner->distrusts_backups =
        runner->verify_error[0] != '\0' && json_uint(progress, "restorable_at_ms") == 0;
    if (rate_parse(json_text(schedule, "rate"), &runner->rate) != 0) {
        lease_fail("the schedule has an invalid rate");
    }
}

/* The runner's user is new, and takes a moment to reach all servers. */
static void await_access(struct ctl *ctl)
{
    enum { TRIES_MAX = 40, TIMEOUT_MS = 30000 };
    bool is_denied = ctl->token_file != NULL;
    ctl->quiet = true;
    for (int i = 0; i < TRIES_MAX && is_denied; i++) {
        struct skv_client *client = NULL;
        struct skv_watch *watch = NULL;
        char why[SKV_ERROR_TEXT_BYTES];
        thread_sleep_ns(250 * NS_PER_MS);
        int code = ctl_open(ctl, 0, &client);
        is_denied = code != CTL_DONE ? code == CTL_NOT_DONE
                                     : skv_watch_open(client, NULL, TIMEOUT_MS, &watch, why,
                                                      sizeof(why)) == SKV_DENIED;
        skv_watch_close(watch);
        skv_close(client);
    }
    ctl->quiet = false;
}

/* A predecessor's unfinished backup may have left no space for the journal. */
static void remove_unfinished(struct ctl *ctl, const struct runner *runner)
{
    struct place *place = marker_open_place(&runner->address, runner->marker);
    struct catalog catalog = {0};
    (void)backup_prepare(ctl, place, NULL, &catalog); /* the next backup reports an error */
    catalog_deinit(&catalog);
    place_close(place);
}

int schedule_run(struct ctl *ctl)
{
    struct runner runner = {
        .fence = {.check_lease = lease_check, .mutex = PTHREAD_MUTEX_INITIALIZER}};
    const json_t *grant = lease_open();
    if (grant == NULL) {
        return ctl_usage(ctl, "only a node starts 'backup schedule run'; to take a backup now, run "
                              "'shardctl backup DIR'");
    }
    configure(&runner, ctl, grant);
    lease_keep();
    await_access(ctl);
    if (ctl_connect(ctl) != CTL_DONE) {
        lease_fail("%s", ctl_last_failure());
    }
    if (runner.marker[0] == '\0') {
        marker_create(ctl, &runner.address, grant, runner.marker);
        lease_report_text("marker", runner.marker);
    } else {
        marker_take_over(&runner.address, runner.marker);
    }
    remove_unfinished(ctl, &runner);
    if (follower_start(ctl, &runner.address, json_uint(grant, "epoch"),
                       runner.memory_bytes / CHANGES_DIVISOR, &runner.follower) != CTL_DONE) {
        lease_fail("%s", ctl_last_failure());
    }
    runner.ctl = *ctl;
    lease_report_journal(runner.follower, 0, 0);
    work(&runner);
}
