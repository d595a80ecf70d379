/* shardctl job: what its files share. Thread: main. */
#ifndef MAPREDUCE_CTL_JOB_H
#define MAPREDUCE_CTL_JOB_H

#include "mapreduce/job.h"
#include "proto/ranges/key_interval.h"
#include "shardctl/ctl.h"

struct job_flags {
    const char *input, *output, *format, *work;
    uint64_t parts, split_bytes, memory_bytes, attempts;
    bool whole_files, skip_bad, second_runners, combine, wait;
    uint64_t timeout_ns;
};

/* Submits the job and, if asked, waits for its end. */
int job_run(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
            const char *program);
/* With TLS, appends the submitter's owner tag to `id`, and sets "id" and "user" in `job`. Returns an exit code.
 * (job_owner.c) */
int job_set_owner(struct ctl *ctl, struct skv_client *client, char id[JOB_ID_BYTES], json_t *job);
/* The map tasks of the input: an array of {"input": ...}. gives *out; otherwise the exit code, said already.
 * `built_in`: the application is wc or indexer, which read only text. (job_input.c) */
int job_find_input(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
                   bool built_in, json_t **out);

struct job_shard {
    uint32_t number;
    struct bytes prefix; /* of the keys that are wanted */
    uint64_t keys, keys_a_range;
    struct key_interval bounds; /* of a range shard; all keys for a hash shard */
};
/* Appends to `ends` where a range of the shard's rows ends and the next one begins: keys in hex, which are the last
 * ones of their ranges, if they are there. Gives a code of shardkv.h. (job_ranges.c) */
int job_cut_shard(struct skv_client *client, const struct job_shard *shard, json_t *ends);
/* "key:PREFIX": the prefix; NULL: it is a path. */
const char *job_prefix_of(const char *place);

/* ---- job_watch.c ---- */
int job_wait(struct ctl *ctl, struct skv_client *client, const char *id);
int job_status(struct ctl *ctl, struct skv_client *client, const char *id); /* NULL: all */
int job_logs(struct ctl *ctl, struct skv_client *client, const char *id);
int job_fail_code(const struct ctl *ctl, int code, const char *what); /* says it */

#endif
