/* shardctl backup: which of its commands is meant. Thread: main. */
#include "shardctl/backup/commands.h"

#include "backup/when.h"
#include "cluster/control/backup_schedule.h"
#include "shardctl/backup/schedule/schedule.h"
#include "shardctl/etcd/keyspace.h"
#include <stdlib.h>
#include <string.h>

static const char examples[] =
    "shardctl backup /backups/prod\n"
    "shardctl backup schedule /backups/prod --every=1d --keep-within=30d\n"
    "shardctl backup /backups/prod --follow\n"
    "shardctl backup s3://backups/prod --full --endpoint=https://s3.example.com\n"
    "shardctl backup verify /backups/prod\n"
    "shardctl backup ls /backups/prod\n"
    "shardctl backup prune /backups/prod --keep=7 --keep-within=30d";

static const char details[] =
    "Saves all shards from one consistent snapshot while clients keep writing, and\n"
    "checks the rows against the replicas' checksums. If DIR is new or empty, the backup\n"
    "is full. If DIR contains earlier backups of the cluster, it is incremental. A backup\n"
    "is complete only if the command exits with 0; the file 'manifest' is written last.\n"
    "To restore it, use 'shardctl restore'.\n\n"
    "--follow records every change in a journal, on disk within a second, for\n"
    "point-in-time recovery with 'shardctl restore --until=TIME'. It runs until you stop\n"
    "it, and you can restart it at any time. Other backups and prune can use DIR while\n"
    "it runs.\n\n"
    "DIR is a directory, or s3://bucket/prefix on the S3-compatible server given by\n"
    "--endpoint. Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or\n"
    "from ~/.aws/credentials. AWS_REGION, AWS_PROFILE and AWS_CA_BUNDLE also apply.\n\n"
    "Subcommands:\n"
    "  verify DIR  Read all backups and report each corrupt file. Needs no cluster.\n"
    "              Exits with 0 only if all files are intact.\n"
    "  ls DIR      List the backups and the periods that the journal covers.\n"
    "  prune DIR   Remove the backups and journal files that neither --keep nor\n"
    "              --keep-within needs. Always keeps the newest backup, and removes\n"
    "              nothing if a read fails.\n"
    "  schedule DIR | show | off\n"
    "              Let a cluster of nodes run backups, the journal, pruning and\n"
    "              verification. All nodes must share DIR. The controllers store the\n"
    "              encryption key and your S3 access key.";

struct flags {
    const char *rate;
    const char *endpoint;
    const char *key_file;
    const char *keep_within;
    const char *keyspace;
    uint64_t keep;
    uint64_t every_ns;
    bool node_credentials;
    bool dry_run;
    bool whole;
    bool follow;
};

/* Accepts only ages: a bare number or a date could select far fewer backups than was meant. */
static int parse_age(const struct ctl *ctl, const char *text, uint64_t *age_ms)
{
    const uint64_t origin_ms = UINT64_MAX / 2;
    uint64_t time_ms = 0;
    if (!when_parse(text, origin_ms, &time_ms) || time_ms < origin_ms / 2 || time_ms >= origin_ms) {
        return ctl_usage(ctl, "invalid --keep-within '%s': give an age such as 36h or 30d", text);
    }
    *age_ms = origin_ms - time_ms;
    return CTL_DONE;
}

static int parse_rate(const struct ctl *ctl, const char *text, struct rate *rate)
{
    if (rate_parse(text, rate) != 0) {
        return ctl_usage(
            ctl, "invalid --rate=%s: give bytes per second, such as 50MB/s or 64MiB/s, or none", text);
    }
    return CTL_DONE;
}

static int run_schedule(struct ctl *ctl, const struct place_address *address,
                        const struct flags *flags)
{
    struct schedule_options options = {.address = *address,
                                       .every_ms = flags->every_ns / NS_PER_MS,
                                       .rate = flags->rate,
                                       .node_credentials = flags->node_credentials};
    struct rate rate;
    if (flags->keep != 0 || flags->dry_run || flags->whole || flags->follow) {
        return ctl_usage(ctl, "--keep, --dry-run, --full and --follow do not apply to a schedule");
    }
    if (strcasecmp(address->path, "show") == 0) {
        return schedule_show(ctl);
    }
    if (strcasecmp(address->path, "off") == 0) {
        return schedule_off(ctl);
    }
    if (strcmp(address->path, "run") == 0) {
        return schedule_run(ctl);
    }
    if (flags->every_ns == 0 || flags->keep_within == NULL) {
        return ctl_usage(ctl, "backup schedule takes show, off, or a destination with --every and "
                              "--keep-within, such as /backups --every=1d --keep-within=30d");
    }
    int code = parse_age(ctl, flags->keep_within, &options.retention_ms);
    code = code == CTL_DONE ? parse_rate(ctl, flags->rate, &rate) : code;
    return code == CTL_DONE ? schedule_set(ctl, &options) : code;
}

static int run_prune(struct ctl *ctl, const struct place_address *address,
                     const struct flags *flags)
{
    struct retention_policy policy = {.keep_count = flags->keep,
                                      .now_ms = clock_wall_ns(ctl->clock) / NS_PER_MS};
    if (flags->keep == 0 && flags->keep_within == NULL) {
        return ctl_usage(ctl, "backup prune requires --keep=N or --keep-within=AGE, or both");
    }
    if (flags->keep_within != NULL) {
        uint64_t age_ms = 0;
        if (parse_age(ctl, flags->keep_within, &age_ms) != CTL_DONE) {
            return CTL_USAGE;
        }
        policy.since_ms = age_ms < policy.now_ms ? policy.now_ms - age_ms : 1;
    }
    return backup_prune(ctl, address, &policy, flags->dry_run);
}

static int run_one(struct ctl *ctl, const struct ctl_spec *spec, const struct flags *flags,
                   char **words, int count)
{
    static const char *const verbs[] = {"verify", "ls", "prune", "schedule"};
    const struct place_address address = {words[count - 1], flags->endpoint, flags->key_file, NULL};
    struct backup_options options = {.keyspace = flags->keyspace, .whole = flags->whole};
    if (flags->keyspace != NULL && (count == 2 || flags->follow)) {
        return ctl_usage(ctl, "--keyspace does not apply to --follow or to a subcommand");
    }
    if (flags->keyspace != NULL && keyspace_check_name(ctl, flags->keyspace) != CTL_DONE) {
        return CTL_USAGE;
    }
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++) {
        if (strcmp(words[0], verbs[i]) == 0 && count != 2) {
            return ctl_usage(ctl,
                             "backup %s requires a directory; to back up into a directory named "
                             "%s, use ./%s",
                             verbs[i], verbs[i], verbs[i]);
        }
    }
    if (strcmp(words[0], "schedule") == 0) {
        return run_schedule(ctl, &address, flags);
    }
    if (flags->every_ns != 0 || flags->node_credentials) {
        return ctl_usage(ctl, "--every and --node-credentials apply only to backup schedule DIR");
    }
    bool prunes = strcmp(words[0], "prune") == 0;
    if (!prunes && (flags->keep != 0 || flags->keep_within != NULL || flags->dry_run)) {
        return ctl_usage(ctl, "--keep, --keep-within and --dry-run apply only to backup prune");
    }
    if (flags->follow && count == 2) {
        return ctl_usage(ctl, "--follow does not apply to backup %s", words[0]);
    }
    if (prunes) {
        return run_prune(ctl, &address, flags);
    }
    if (count == 2) {
        return strcmp(words[0], "verify") == 0 ? backup_verify(ctl, &address, NULL)
               : strcmp(words[0], "ls") == 0   ? backup_list(ctl, &address)
                                               : ctl_want(ctl, spec);
    }
    if (parse_rate(ctl, flags->rate, &options.rate) != CTL_DONE) {
        return CTL_USAGE;
    }
    return flags->follow ? backup_follow(ctl, &address, &options)
                         : backup_take(ctl, &address, &options);
}

int ctl_backup(struct ctl *ctl, int argc, char **argv)
{
    struct flags flags = {.rate = "50MB/s"};
    const struct flag rows[] = {
        {"rate", FLAG_STRING, &flags.rate, 0, 0, false, NULL, "50MB/s",
         "Read rate limit, or none. The backup slows to as little as a tenth of it while clients "
         "are delayed."},
        {"endpoint", FLAG_STRING, &flags.endpoint, 0, 0, false, NULL, "URL",
         "URL of the S3 server, when DIR is s3://bucket/prefix."},
        {"full", FLAG_BOOL, &flags.whole, 0, 0, false, NULL, NULL,
         "Take a full backup, which does not depend on earlier ones."},
        {"keyspace", FLAG_STRING, &flags.keyspace, 0, 0, false, NULL, "NAME",
         "Take a full backup of only this etcd keyspace."},
        {"follow", FLAG_BOOL, &flags.follow, 0, 0, false, NULL, NULL,
         "Keep running and record every change, for restore --until."},
        {"keep", FLAG_UINT, &flags.keep, 1, UINT32_MAX, false, NULL, "N",
         "With prune: number of newest backups to keep."},
        {"keep-within", FLAG_STRING, &flags.keep_within, 0, 0, false, NULL, "AGE",
         "With prune or schedule: keep everything needed to restore any time in this period, such "
         "as 30d."},
        {"every", FLAG_DURATION, &flags.every_ns, BACKUP_PERIOD_MS_MIN * NS_PER_MS,
         BACKUP_PERIOD_MS_MAX * NS_PER_MS, false, NULL, "TIME",
         "With schedule: the time between backups, such as 1d."},
        {"node-credentials", FLAG_BOOL, &flags.node_credentials, 0, 0, false, NULL, NULL,
         "With schedule: use each node's S3 credentials instead of storing yours."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "With prune: only show what would be removed."},
        {"key-file", FLAG_STRING, &flags.key_file, 0, 0, false, "SHARDKV_BACKUP_KEY_FILE", "FILE",
         "Encrypt and decrypt with the key in this file; 'openssl rand -hex 32' generates one."},
    };
    const struct ctl_spec spec = {
        .name = "backup",
        .subcommands = CTL_NAMES("verify", "ls", "prune", "schedule"),
        .subcommand_needs_argument = true,
        .summary = "take, schedule, verify, list or prune full and incremental backups",
        .usage = "DIR | verify DIR | ls DIR | prune DIR | schedule DIR|show|off",
        .details = details,
        .examples = examples,
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns =
        60 * NS_PER_S; /* for each answer: a group may be electing a leader, or counting */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run_one(ctl, &spec, &flags, words, count);
    }
    free(words);
    return code;
}
