/* The input of a job, cut into map tasks: pieces of files, or shards of the cluster. */
#include "shardctl/job/job.h"

#include "backup/formats/import/source.h"
#include "base/min_max.h"
#include "mapreduce/hex_key.h"
#include "shardctl/view.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static void add_piece(json_t *tasks, json_t *input)
{
    (void)json_array_append_new(tasks, json_pack("{s:o}", "input", input));
}

/* Finds out whether workers must decode the file, and refuses archives. */
static int inspect_file(struct ctl *ctl, const char *name, bool built_in, bool *encoded)
{
    enum { HEAD_BYTES = 512 };
    struct source source;
    int code = CTL_DONE, fd = open(name, O_RDONLY | O_CLOEXEC);
    if (fd < 0) { /* a worker may have more permissions, and then detects the encoding itself */
        *encoded = true;
        return CTL_DONE;
    }
    source_init(&source, fd, NULL);
    source.needs_mark = !built_in;
    while (source_ahead(&source).size < HEAD_BYTES && source_read_on(&source)) {
    }
    const char *container = decompress_describe_container(source_ahead(&source));
    if (source.error != 0) {
        code = ctl_usage(ctl, "cannot read %s: %s", name, source.error_text);
    } else if (container != NULL) {
        code = ctl_usage(ctl, "%s is %s; extract its text first%s", name, container,
                         built_in ? "" : ", or pass its bytes with --whole-files");
    }
    *encoded = source.decompressor != NULL || source.coding != SOURCE_UTF8;
    source_deinit(&source);
    (void)close(fd);
    return code;
}

static int add_file(struct ctl *ctl, const struct job_flags *flags, bool built_in, const char *name,
                    json_t *tasks)
{
    struct stat found;
    char *path = realpath(name, NULL);
    if (path == NULL || stat(path, &found) != 0 || !S_ISREG(found.st_mode)) {
        int error = errno;
        int code = ctl_usage(ctl, "cannot read %s: %s", name,
                             path != NULL ? "not a regular file; for the files in a directory, "
                                            "use 'DIR/*'"
                                          : strerror(error));
        free(path);
        return code;
    }
    bool encoded = false, raw = flags->whole_files && !built_in;
    int code = raw ? CTL_DONE : inspect_file(ctl, name, built_in, &encoded);
    if (code != CTL_DONE) {
        free(path);
        return code;
    }
    json_int_t size = (json_int_t)found.st_size, step = (json_int_t)flags->split_bytes;
    bool whole = flags->whole_files || encoded, named = true;
    for (json_int_t from = 0; named && (from < size || (whole && from == 0));
         from = whole || step >= size - from ? size + 1 : from + step) {
        json_int_t to = whole || step >= size - from ? size : from + step;
        json_t *input =
            json_pack("{s:s, s:s, s:I, s:I, s:I, s:b}", encoded ? "encoded_file" : "file", path,
                      "name", name, "from", from, "to", to, "size", size, "needs_mark", !built_in);
        named = input != NULL;
        if (named) {
            add_piece(tasks, input);
        }
    }
    free(path);
    return named ? CTL_DONE : ctl_usage(ctl, "a file's name is not UTF-8: %s", name);
}

static int find_files(struct ctl *ctl, const struct job_flags *flags, bool built_in, json_t *tasks)
{
    glob_t found;
    int error = glob(flags->input, GLOB_BRACE | GLOB_TILDE, NULL, &found);
    if (error != 0) {
        return ctl_usage(ctl, "--input=%s: %s", flags->input,
                         error == GLOB_NOMATCH ? "no file matches the pattern"
                                               : "cannot read a directory in the pattern");
    }
    int code = CTL_DONE;
    for (size_t i = 0; i < found.gl_pathc && code == CTL_DONE; i++) {
        code = add_file(ctl, flags, built_in, found.gl_pathv[i], tasks);
    }
    globfree(&found);
    return code;
}

/* ---- shards ---- */

static const struct msg_shard_status *status_of(const struct view *view, uint32_t shard)
{
    const struct view_replica *leader = view_leader(view, view->config->owners[shard]);
    for (uint32_t i = 0; leader != NULL && i < leader->status->shard_count; i++) {
        if (leader->status->shards[i].shard == shard) {
            return &leader->status->shards[i];
        }
    }
    return NULL;
}

/* A cluster may have thousands of shards with few rows each, and a task costs as much as to read ten thousand rows. So
 * shards of one group share a task while they are small together; but so many tasks there are at least, if there are as
 * many shards, since workers may be many and a program slow. */
enum { TASKS_MIN = 32 };

/* The newest task of a group that reads whole shards. */
struct shared_task {
    uint64_t group;
    json_t *input; /* borrowed */
    uint64_t bytes;
};

struct shard_input {
    struct skv_client *client;
    const struct job_flags *flags;
    const struct view *view;
    const char *prefix;
    json_t *tasks;
    struct shared_task *shared; /* one for each group that was seen */
    size_t shared_count;
    bool has_ordered_tasks;
};

/* Of one shard so far. `after` and `until` may be NULL. Borrowed. */
static json_t *add_task(struct shard_input *in, uint32_t shard, uint64_t bytes, json_t *after,
                        json_t *until)
{
    json_t *input =
        json_pack("{s:[I], s:I, s:I, s:s, s:O*, s:O*}", "shards", (json_int_t)shard, "shard_count",
                  (json_int_t)in->view->config->map->hash_count, "bytes", (json_int_t)bytes,
                  "prefix", in->prefix, "after", after, "until", until);
    if (in->has_ordered_tasks) {
        (void)json_object_set_new(input, "has_ordered_tasks", json_true());
    }
    add_piece(in->tasks, input);
    return input;
}

static void add_small_shard(struct shard_input *in, uint32_t shard, uint64_t bytes)
{
    uint64_t group = in->view->config->owners[shard];
    size_t i = 0, shards_max = in->view->config->map->hash_count / TASKS_MIN;
    while (i < in->shared_count && in->shared[i].group != group) {
        i++;
    }
    struct shared_task *task = &in->shared[i];
    json_t *shards = i < in->shared_count ? json_object_get(task->input, "shards") : NULL;
    if (shards == NULL || json_array_size(shards) >= shards_max ||
        bytes > in->flags->split_bytes - task->bytes) {
        *task = (struct shared_task){group, add_task(in, shard, bytes, NULL, NULL), bytes};
        in->shared_count += i == in->shared_count;
        return;
    }
    task->bytes += bytes;
    (void)json_array_append_new(shards, json_integer((json_int_t)shard));
    (void)json_object_set_new(task->input, "bytes", json_integer((json_int_t)task->bytes));
}

static bool is_large(const struct shard_input *in, const struct msg_shard_status *status)
{
    return status != NULL && status->keys > 0 && status->bytes > in->flags->split_bytes;
}

static int cut_shard(const struct shard_input *in, const struct msg_shard_status *status,
                     json_t *ends)
{
    uint64_t keys = in->flags->split_bytes / (status->bytes / status->keys + 1);
    const struct job_shard large = {status->shard, bytes_of_string(in->prefix), status->keys,
                                    keys > 0 ? keys : 1,
                                    shard_map_keys(in->view->config->map, status->shard)};
    return job_cut_shard(in->client, &large, ends);
}

/* Cut into several tasks. */
static int add_large_shard(struct shard_input *in, uint32_t shard,
                           const struct msg_shard_status *status)
{
    json_t *ends = json_array(), *end, *after = NULL;
    size_t i;
    int code = cut_shard(in, status, ends);
    uint64_t bytes = status->bytes / (json_array_size(ends) + 1);
    json_array_foreach(ends, i, end)
    {
        (void)add_task(in, shard, bytes, after, end);
        after = end;
    }
    (void)add_task(in, shard, bytes, after, NULL);
    json_decref(ends);
    return code;
}

static int add_shard(struct shard_input *in, uint32_t shard)
{
    const struct msg_shard_status *status = status_of(in->view, shard);
    if (status == NULL) { /* nobody knows how large it is */
        (void)add_task(in, shard, 0, NULL, NULL);
    } else if (is_large(in, status)) {
        return add_large_shard(in, shard, status);
    } else {
        add_small_shard(in, shard, status->keys > 0 ? status->bytes : 0);
    }
    return SKV_OK;
}

/* Adds a task for the ordered keys after those of the previous task, up to `until` (NULL: all). */
static void add_ordered_task(struct shard_input *in, json_t *until, uint64_t bytes)
{
    const json_t *previous = json_array_get(in->tasks, json_array_size(in->tasks) - 1);
    json_t *after = json_object_get(json_object_get(previous, "input"), "until");
    if (after == NULL || until == NULL ||
        strcmp(json_string_value(after), json_string_value(until)) < 0) {
        add_piece(in->tasks,
                  json_pack("{s:b, s:I, s:s, s:O*, s:O*}", "ordered", 1, "bytes", (json_int_t)bytes,
                            "prefix", in->prefix, "after", after, "until", until));
        in->has_ordered_tasks = true;
    }
}

/* These tasks come first. They name keys and cover all of them, so they fit the ranges and prefixes of any
 * later snapshot. */
static int add_ordered_tasks(struct shard_input *in, struct key_interval keys)
{
    const struct shard_map *map = in->view->config->map;
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(map, keys, &first);
    int code = SKV_OK;
    for (uint32_t i = 0; i < count && code == SKV_OK; i++) {
        uint32_t shard = map->order[first + i];
        const struct msg_shard_status *status = status_of(in->view, shard);
        json_t *ends = json_array();
        code = is_large(in, status) ? cut_shard(in, status, ends) : SKV_OK;
        size_t task_count = json_array_size(ends) + 1;
        if (i + 1 < count) {
            struct bytes end = shard_map_keys(map, shard).end;
            end.size = min_of(end.size, KEY_BYTES_MAX - 1); /* the worker appends a byte */
            (void)json_array_append_new(ends, hex_key_encode(end));
        }
        for (size_t k = 0; k < task_count; k++) {
            add_ordered_task(in, json_array_get(ends, k),
                             status != NULL ? status->bytes / task_count : 0);
        }
        json_decref(ends);
    }
    return code;
}

static int add_shards(struct shard_input *in)
{
    const struct config *config = in->view->config;
    struct buf end = {0};
    const struct key_interval keys = key_interval_of_prefix(bytes_of_string(in->prefix), &end);
    uint32_t hash_count = shard_map_prefix(config->map, keys) == NULL ? config->map->hash_count : 0;
    int code = add_ordered_tasks(in, keys);
    for (uint32_t i = 0; code == SKV_OK && i < hash_count; i++) {
        if (config->owners[i] != 0 || config->sources[i] != 0) { /* otherwise it is empty */
            code = add_shard(in, i);
        }
    }
    buf_deinit(&end);
    return code;
}

static int find_shards(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
                       const char *prefix, json_t *tasks)
{
    struct view view = {0};
    json_t *text = json_string(prefix);
    if (text == NULL) {
        return ctl_usage(ctl, "--input=key:%s: must be UTF-8", prefix);
    }
    json_decref(text);
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? view_take(ctl, ctl->timeout_ns, VIEW_SIZES, &view) : code;
    if (code != CTL_DONE) {
        return code;
    }
    struct shard_input input = {
        .client = client,
        .flags = flags,
        .view = &view,
        .prefix = prefix,
        .tasks = tasks,
        .shared = mem_calloc(view.config->shard_count + 1, sizeof(struct shared_task))};
    int error = add_shards(&input);
    code = error == SKV_OK ? CTL_DONE : job_fail_code(ctl, error, "reading the input");
    free(input.shared);
    view_deinit(&view);
    return code;
}

int job_find_input(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
                   bool built_in, json_t **out)
{
    const char *prefix = job_prefix_of(flags->input);
    *out = json_array();
    return prefix != NULL ? find_shards(ctl, client, flags, prefix, *out)
                          : find_files(ctl, flags, built_in, *out);
}
