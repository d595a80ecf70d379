/* See export_snapshot.h. Functions return an exit code, or EXPORT_SNAPSHOT_LOST. */
#include "shardctl/import_export/export_snapshot.h"

/* These errors do not pass with time. */
static bool is_refusal(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_NO_SPACE;
}

static int handle_take_error(struct exporter *exporter, int error)
{
    const char *why = exporter->pin.why[0] != '\0' ? exporter->pin.why : err_text(error);
    progress_end(&exporter->progress);
    if (error == ERR_DENIED) {
        return ctl_fail(exporter->ctl, CTL_NOT_DONE, "%s", why);
    }
    if (ctl_tell_no_owner(exporter->ctl, NULL)) {
        return CTL_UNREACHABLE;
    }
    return ctl_fail(exporter->ctl, is_refusal(error) ? CTL_NOT_DONE : CTL_UNREACHABLE,
                    "cannot take a %ssnapshot of the cluster: %s. --per-shard exports without one, "
                    "but may split transactions",
                    exporter->retry_why[0] != '\0' ? "new " : "", why);
}

static void compare_with_first_snapshot(struct exporter *exporter)
{
    bool first = exporter->rows == 0;
    exporter->continues_first |= first;
    for (uint32_t i = 0; i < export_part_count(exporter); i++) {
        struct shard_output *output = &exporter->shards[i];
        uint64_t version = export_pinned_version(exporter, i);
        if (first) {
            output->first_version = version;
        } else if (!output->complete && version != output->first_version) {
            exporter->continues_first = false;
        }
    }
}

static int export_from_new_snapshot(struct exporter *exporter)
{
    /* Until a row is printed, a lost snapshot leaves no trace. */
    for (uint32_t i = 0; i < export_part_count(exporter) && exporter->rows == 0; i++) {
        exporter->shards[i] = (struct shard_output){0};
    }
    int error = pin_take(&exporter->pin, exporter->client, exporter->config,
                         export_prefix_to_read(exporter), exporter->ctl->timeout_ns);
    if (error != 0) {
        return handle_take_error(exporter, error);
    }
    compare_with_first_snapshot(exporter);
    int code = export_shards(exporter);
    pin_release(&exporter->pin);
    return code;
}

static bool has_any_group(const struct config *config)
{
    bool found = false;
    for (uint32_t i = 0; i < config->shard_count && !found; i++) {
        found = config->owners[i] != 0 || config->sources[i] != 0;
    }
    return found;
}

int export_snapshot(struct exporter *exporter)
{
    if (!has_any_group(exporter->config)) {
        return CTL_DONE; /* a new cluster has no rows */
    }
    int code = EXPORT_SNAPSHOT_LOST;
    for (int taken = 0; code == EXPORT_SNAPSHOT_LOST && taken < PIN_SNAPSHOTS_MAX; taken++) {
        code = export_from_new_snapshot(exporter);
    }
    if (code == EXPORT_SNAPSHOT_LOST) {
        progress_end(&exporter->progress);
        code = ctl_fail(exporter->ctl, CTL_NOT_DONE,
                        "the snapshot was lost %d times (%s); export again when no servers are "
                        "being restarted",
                        PIN_SNAPSHOTS_MAX, exporter->retry_why);
    }
    return code;
}
