/* shardctl backup: which of its commands is meant. Thread: main. */
#include "shardctl/backup/commands.h"

#include "backup/when.h"
#include <stdlib.h>
#include <string.h>

static const char details[] =
    "Programs go on writing. All shards are saved from one consistent snapshot of the cluster; "
    "a shard's rows\nare those that the replicas of its group count on their own disks. DIR is a "
    "folder, "
    "new, empty, or with\nearlier backups of the cluster: then only what changed since the newest "
    "of them is written. It is a\nbackup only when the command ends with 0: the file 'manifest' is "
    "written last. shardctl restore brings\nit back.\n\n"
    "--follow runs until it is ended, and can be started again at any time. Beside the backups it "
    "keeps each change\nwith its time, on disk within a second, and restore --until=TIME brings "
    "the rows back as they were then.\nOther backups into DIR, and prune, go on meanwhile.\n\n"
    "DIR may also be s3://bucket/prefix, on any server that speaks S3, which --endpoint names. The "
    "key comes from\nAWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from ~/.aws/credentials; "
    "AWS_REGION, AWS_PROFILE and\nAWS_CA_BUNDLE mean what they always do.\n\n"
    "backup verify DIR reads all backups there, without a cluster, and names each file that is not "
    "as it was\nwritten, and where. Exit code 0 only when all of it is.\n\n"
    "backup ls DIR shows them. backup prune DIR removes the backups and journal files that neither "
    "--keep nor\n--keep-within needs. It always keeps the newest backup, and removes nothing if a "
    "read fails.";

struct flags {
    const char *rate;
    const char *endpoint;
    const char *key_file;
    const char *keep_within;
    uint64_t keep;
    bool dry_run;
    bool whole;
    bool follow;
};

/* Accepts only ages: a bare number or a date could select far fewer backups than was meant. */
static bool parse_age(const char *text, struct retention_policy *policy)
{
    const uint64_t origin_ms = UINT64_MAX / 2;
    uint64_t time_ms = 0;
    if (!when_parse(text, origin_ms, &time_ms) || time_ms < origin_ms / 2 || time_ms >= origin_ms) {
        return false;
    }
    uint64_t age_ms = origin_ms - time_ms;
    policy->since_ms = age_ms < policy->now_ms ? policy->now_ms - age_ms : 1;
    return true;
}

static int run_prune(struct ctl *ctl, const struct place_address *address,
                     const struct flags *flags)
{
    struct retention_policy policy = {.keep_count = flags->keep,
                                      .now_ms = clock_wall_ns(ctl->clock) / NS_PER_MS};
    if (flags->keep == 0 && flags->keep_within == NULL) {
        return ctl_usage(ctl, "backup prune wants --keep=N or --keep-within=AGE, or both");
    }
    if (flags->keep_within != NULL && !parse_age(flags->keep_within, &policy)) {
        return ctl_usage(ctl, "invalid --keep-within '%s': give an age such as 36h or 30d",
                         flags->keep_within);
    }
    return backup_prune(ctl, address, &policy, flags->dry_run);
}

static int run_one(struct ctl *ctl, const struct ctl_spec *spec, const struct flags *flags,
                   char **words, int count)
{
    static const char *const verbs[] = {"verify", "ls", "prune"};
    const struct place_address address = {words[count - 1], flags->endpoint, flags->key_file};
    struct backup_options options = {.whole = flags->whole};
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++) {
        if (strcmp(words[0], verbs[i]) == 0 && count != 2) {
            return ctl_usage(ctl,
                             "backup %s wants the backup's folder; one that is named %s is ./%s",
                             verbs[i], verbs[i], verbs[i]);
        }
    }
    bool prunes = strcmp(words[0], "prune") == 0;
    if (!prunes && (flags->keep != 0 || flags->keep_within != NULL || flags->dry_run)) {
        return ctl_usage(ctl, "--keep, --keep-within and --dry-run are for backup prune");
    }
    if (flags->follow && count == 2) {
        return ctl_usage(ctl, "--follow is for a backup, not for backup %s", words[0]);
    }
    if (prunes) {
        return run_prune(ctl, &address, flags);
    }
    if (count == 2) {
        return strcmp(words[0], "verify") == 0 ? backup_verify(ctl, &address)
               : strcmp(words[0], "ls") == 0   ? backup_list(ctl, &address)
                                               : ctl_want(ctl, spec);
    }
    if (rate_parse(flags->rate, &options.rate) != 0) {
        return ctl_usage(ctl, "--rate=%s: want bytes a second, as 50MB/s or 64MiB/s, or none",
                         flags->rate);
    }
    return flags->follow ? backup_follow(ctl, &address, &options)
                         : backup_take(ctl, &address, &options);
}

int ctl_backup(struct ctl *ctl, int argc, char **argv)
{
    struct flags flags = {.rate = "50MB/s"};
    const struct flag rows[] = {
        {"rate", FLAG_STRING, &flags.rate, 0, 0, false, NULL, "50MB/s",
         "Read no faster than that, and down to a tenth of it while programs have to wait; none: "
         "as "
         "fast as it goes."},
        {"endpoint", FLAG_STRING, &flags.endpoint, 0, 0, false, NULL, "URL",
         "Of the server that has the bucket, when DIR is s3://bucket/prefix."},
        {"whole", FLAG_BOOL, &flags.whole, 0, 0, false, NULL, NULL,
         "Save all rows again: later backups then do not need those before."},
        {"follow", FLAG_BOOL, &flags.follow, 0, 0, false, NULL, NULL,
         "Then go on, and write every change down as it is made: for restore --until."},
        {"keep", FLAG_UINT, &flags.keep, 1, UINT32_MAX, false, NULL, "N",
         "With prune: how many backups stay."},
        {"keep-within", FLAG_STRING, &flags.keep_within, 0, 0, false, NULL, "AGE",
         "With prune: keep everything needed to restore any time in this period, such as 30d."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "With prune: only show what would be removed."},
        {"key-file", FLAG_STRING, &flags.key_file, 0, 0, false, "SHARDKV_BACKUP_KEY_FILE", "FILE",
         "Encrypt and decrypt with the key in this file; 'openssl rand -hex 32' generates one."},
    };
    const struct ctl_spec spec = {
        .name = "backup",
        .summary = "save all rows, or what changed since the last time, in a folder or bucket",
        .usage = "DIR | verify DIR | ls DIR | prune DIR [--keep=N] [--keep-within=AGE]",
        .details = details,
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
