/* export: all rows as JSON lines, shard by shard in key order. Thread: main.
 *
 * The rows are those of one cluster snapshot (export_snapshot.h). With --per-shard, each shard is
 * read separately (export_shard.h). */
#include "proto/keys/gateway_keys.h"
#include "shardctl/import_export/export_snapshot.h"
#include "shardctl/output.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#define GATEWAY_ADVICE "copy them with 'shardctl backup', 'shardkv-redis export' or an etcd client"

static int export_all(struct exporter *exporter)
{
    struct ctl *ctl = exporter->ctl;
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = ctl_query(ctl, UINT64_MAX, &exporter->config);
    }
    if (code == CTL_DONE) {
        code = ctl_open(ctl, 0, &exporter->client);
    }
    if (code == CTL_DONE) {
        turns_init(&exporter->turns, exporter->config);
        /* A prefix that is added later was empty at some time during the export. */
        exporter->turns.map_version = UINT64_MAX;
        exporter->without_moment = mem_calloc(exporter->config->shard_count, sizeof(bool));
        exporter->shards = mem_calloc(export_part_count(exporter), sizeof(*exporter->shards));
    }
    exporter->progress = progress_start("rows", clock_now_ns(ctl->clock));
    if (code == CTL_DONE) {
        code = exporter->per_shard ? export_shards(exporter) : export_snapshot(exporter);
    }
    progress_end(&exporter->progress);
    free(exporter->without_moment);
    free(exporter->shards);
    buf_deinit(&exporter->last_key);
    turns_deinit(&exporter->turns);
    skv_close(exporter->client);
    config_free(exporter->config);
    return code;
}

static int export_to(struct exporter *exporter, const char *path)
{
    struct ctl *ctl = exporter->ctl;
    struct output output;
    char why[512];
    if (!output_open(&output, path, why, sizeof(why))) {
        return ctl_usage(ctl, "%s", why);
    }
    exporter->out = output.file;
    exporter->can_take_back = output.path != NULL;
    int code = export_all(exporter);
    if (code == CTL_DONE && fflush(output.file) != 0) {
        int error = errno;
        ctl_end_if_unread(output.file, error);
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot write: %s", strerror(error));
    }
    if (!output_close(&output, code == CTL_DONE, why, sizeof(why))) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s", why);
    }
    return code;
}

/* Replicas count whole shards, so all of it would have to be fetched for a few keys. */
static bool choose_confirm(struct exporter *exporter, const char *word)
{
    if (strcmp(word, "always") == 0) {
        exporter->confirm = EXPORT_CONFIRM_ALWAYS;
    } else if (strcmp(word, "never") == 0) {
        exporter->confirm = EXPORT_CONFIRM_NEVER;
    } else if (strcmp(word, "auto") == 0) {
        bool part = exporter->prefix.size > 0 || exporter->keys_only;
        exporter->confirm = part ? EXPORT_CONFIRM_NEVER : EXPORT_CONFIRM_AUTO;
    } else {
        return false;
    }
    return true;
}

/* Last, and only to who has taken all rows: `| head` ends without a word. */
static void tell_unconfirmed(const struct exporter *exporter)
{
    if (exporter->confirm == EXPORT_CONFIRM_NEVER) {
        fprintf(
            stderr,
            "note: the export is unconfirmed by a second replica; use --confirm=always to verify "
            "it, which reads all rows\n");
    } else if (exporter->unconfirmed_count > 0) {
        fprintf(stderr, "note: %u of the shards %s unconfirmed by a second replica; %s\n",
                exporter->unconfirmed_count, exporter->unconfirmed_count == 1 ? "is" : "are",
                exporter->unconfirmed_why);
    }
}

int ctl_export(struct ctl *ctl, int argc, char **argv)
{
    const char *output = NULL;
    const char *prefix = "";
    bool keys_only = false;
    bool internal = false;
    bool per_shard = false;
    bool consistent = false;
    const char *format = "jsonl";
    const char *confirm = "auto";
    const struct flag rows[] = {
        {"output", FLAG_STRING, &output, 0, 0, false, NULL, "FILE",
         "Write to this file instead of standard output (-). The file is replaced only if the "
         "export succeeds."},
        {"prefix", FLAG_STRING, &prefix, 0, 0, false, NULL, "TEXT",
         "Export only keys with this prefix."},
        {"keys-only", FLAG_BOOL, &keys_only, 0, 0, false, NULL, NULL, "Omit the values."},
        {"internal", FLAG_BOOL, &internal, 0, 0, false, NULL, NULL,
         "Include the rows in which MapReduce and the gateways store their data. 'load' refuses "
         "a gateway's rows."},
        {"format", FLAG_STRING, &format, 0, 0, false, NULL, "jsonl",
         "Output format. Only jsonl is supported."},
        {"confirm", FLAG_STRING, &confirm, 0, 0, false, NULL, "auto|always|never",
         "Verify the rows against a second replica's checksum. auto: verify when possible, "
         "except with --prefix or --keys-only. always: fail if verification is impossible. "
         "never: do not verify."},
        {"consistent", FLAG_BOOL, &consistent, 0, 0, false, NULL, NULL,
         "Has no effect: without --per-shard, an export always reads one cluster snapshot."},
        {"per-shard", FLAG_BOOL, &per_shard, 0, 0, false, NULL, NULL,
         "Read each shard separately, not from one cluster snapshot. Transactions may be split."},
    };
    const struct ctl_spec spec = {
        .name = "export",
        .examples = "shardctl export --output=rows.jsonl\n"
                    "shardctl export --prefix=orders/ --keys-only",
        .summary = "export rows as JSON Lines",
        .usage = "",
        .details =
            "The output can be imported with 'shardctl load'. All rows come from one "
            "consistent snapshot\n"
            "of the cluster, even while shards move. Each transaction is included "
            "completely or not at all.\n"
            "The rows of the Redis and etcd gateways are omitted. Only you can read the file.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns = 30 * NS_PER_S; /* for each piece */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        struct exporter exporter = {.ctl = ctl,
                                    .prefix = bytes_of_string(prefix),
                                    .keys_only = keys_only,
                                    .internal = internal,
                                    .per_shard = per_shard};
        if (strcmp(format, "jsonl") != 0) {
            code = ctl_usage(ctl, "--format=%s: only jsonl is supported", format);
        } else if (consistent && per_shard) {
            code = ctl_usage(ctl, "--consistent and --per-shard are mutually exclusive");
        } else if (!internal && gateway_keys_find(exporter.prefix) != NULL) {
            code = ctl_usage(ctl, "--prefix selects only a gateway's rows; " GATEWAY_ADVICE
                                  ", or add --internal to inspect them");
        } else if (!choose_confirm(&exporter, confirm)) {
            code = ctl_usage(ctl, "--confirm=%s: must be auto, always or never", confirm);
        } else {
            code = export_to(&exporter, output != NULL ? output : "-");
        }
        if (code == CTL_DONE && exporter.omits_gateway_rows) {
            fprintf(stderr, "note: the rows of the Redis and etcd gateways are not part of an "
                            "export; " GATEWAY_ADVICE "\n");
        }
        if (code == CTL_DONE && strcmp(confirm, "auto") == 0) {
            tell_unconfirmed(&exporter);
        }
        if (code == CTL_DONE && (output != NULL || exporter.progress.terminal)) {
            fprintf(stderr, "%llu row%s\n", (unsigned long long)exporter.rows,
                    exporter.rows == 1 ? "" : "s");
        }
    }
    free(words);
    return code;
}
