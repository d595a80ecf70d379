/* `ordered add`: requests the fence, and waits for the controllers to end it. */
#include "shardctl/ordered/ordered_internal.h"

#include <string.h>
#include <strings.h>

enum { PROBE_MS = 2000 };

static int refuse_keys(const struct ctl *ctl)
{
    return ctl_fail(ctl, CTL_NOT_DONE,
                    "the prefix is not empty; choose an unused prefix, or export its keys, delete "
                    "them, add the prefix and load them again");
}

/* A fence would delay the applications that use the prefix, so look for a key first. If this fails, the
 * controllers still find it. */
static bool finds_key(const struct ordered_run *run)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = run->key.data,
                                             .prefix_size = run->key.size,
                                             .limit = 1,
                                             .keys_only = 1};
    struct ctl quiet = *run->ctl;
    struct skv_client *client = NULL;
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    bool found = false;
    quiet.quiet = true;
    if (ctl_open(&quiet, 1, &client) != CTL_DONE) {
        return false;
    }
    if (skv_scan_open(client, &options, &scan, why, sizeof(why)) == SKV_OK) {
        found = skv_scan_next(scan, PROBE_MS)->code == SKV_OK;
        skv_scan_close(scan);
    }
    skv_close(client);
    return found;
}

static int confirm_first(const struct ordered_run *run)
{
    fprintf(stderr, "warning: an ordered prefix cannot be removed\n");
    if (!run->asks) {
        return CTL_DONE;
    }
    char line[16] = "";
    fprintf(stderr, "Add the prefix? [y/N] ");
    if (fgets(line, sizeof(line), stdin) != NULL) {
        line[strcspn(line, "\r\n")] = '\0';
    }
    return strcasecmp(line, "y") == 0 || strcasecmp(line, "yes") == 0
               ? CTL_DONE
               : ctl_fail(run->ctl, CTL_NOT_DONE, "not confirmed: nothing was changed");
}

/* The fence has ended without the prefix. The first event after its config has the reason. */
static int report_failure(const struct ordered_run *run, const struct range_info *info)
{
    for (uint32_t i = 0; info != NULL && i < info->event_count; i++) {
        if (info->events[i].config_number > run->fence_config) {
            if (info->events[i].kind == RANGE_EVENT_NOT_EMPTY) {
                return refuse_keys(run->ctl);
            }
            break;
        }
    }
    return ctl_fail(run->ctl, CTL_NOT_DONE,
                    "the prefix was not added, because some shards did not confirm in time that it "
                    "is empty; check 'shardctl status' and try again");
}

int ordered__try_add(struct ordered_run *run, const struct msg_query_response *state)
{
    const struct shard_map *map = state->config->map;
    bool overlaps = false;
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        struct bytes other = map->prefixes[i].keys.start;
        if (bytes_equal(other, run->key)) {
            run->changed = run->fence_config != 0;
            return CTL_DONE;
        }
        overlaps |= bytes_has_prefix(other, run->key) || bytes_has_prefix(run->key, other);
    }
    if (!run->is_checked && !overlaps) {
        int code = finds_key(run)           ? refuse_keys(run->ctl)
                   : map->prefix_count == 0 ? confirm_first(run)
                                            : CTL_DONE;
        if (code != CTL_DONE) {
            return code;
        }
        run->is_checked = true;
    }
    if (run->fence_config == 0) {
        int code = ordered__send(run, &(struct msg_change_ranges_request){
                                          .action = RANGE_ACTION_FENCE, .prefix = run->key});
        if (code != CTL_DONE) {
            return code;
        }
        run->fence_config = run->config_number;
    } else if (key_interval_is_empty(map->fence) || !bytes_equal(map->fence.start, run->key)) {
        return report_failure(run, state->ranges);
    }
    (void)snprintf(run->waits_for, sizeof(run->waits_for),
                   "the controllers are checking that the prefix is empty");
    return ORDERED_AGAIN;
}
