/* See job_permissions.h. */
#include "mapreduce/job_permissions.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

bool job_id_is_valid(const char *id)
{
    return id[0] != '\0' && id[strspn(id, JOB_ID_ALPHABET)] == '\0';
}

bool job_work_is_valid(const char *id, const json_t *job)
{
    const char *work = text_of(job, "work"), *output = text_of(job, "output");
    if (work == NULL) {
        return output == NULL;
    }
    const char *sibling = output != NULL ? output : work;
    const char *slash = strrchr(sibling, '/');
    if (slash == NULL) {
        return false;
    }
    /* Leaves space for the names of its files, so that no path is truncated to another one. */
    char expected[PATH_MAX - NAME_MAX];
    int size = snprintf(expected, sizeof(expected), "%.*s/.%s.%s", (int)(slash - sibling), sibling,
                        output != NULL ? slash + 1 : "shardkv-job", id);
    return (size_t)size < sizeof(expected) && strcmp(work, expected) == 0;
}

int job_query_permission(struct skv_client *client, const char *id, const char *user,
                         const char *action, const char *prefix)
{
    if (strchr(user, ' ') != NULL) { /* the rest would be taken for the prefix */
        return SKV_DENIED;
    }
    struct buf key = {0};
    struct skv_result result;
    buf_printf(&key, JOB_QUERY_PREFIX "%s/%s/%.256s %.*s", id, action, user,
               (int)JOB_QUERY_PREFIX_BYTES_MAX, prefix);
    int code = skv_get(client, key.data, key.size, JOB_ANSWER_MS, &result);
    skv_result_free(&result);
    buf_deinit(&key);
    return code == SKV_NOT_FOUND ? SKV_OK : code;
}

static bool is_well_formed(const char *id, const json_t *job)
{
    const char *own_id = text_of(job, "id");
    return own_id != NULL && strcmp(own_id, id) == 0 && job_work_is_valid(id, job) &&
           (text_of(job, "output") != NULL) != (text_of(job, "output_prefix") != NULL) &&
           (strlen(id) < JOB_OWNED_ID_BYTES || text_of(job, "user") != NULL);
}

int job_check_permissions(struct skv_client *client, const char *id, const json_t *job,
                          const json_t *input, char why[SKV_ERROR_TEXT_BYTES])
{
    if (!is_well_formed(id, job)) {
        (void)snprintf(why, SKV_ERROR_TEXT_BYTES,
                       "the job's description has an invalid ID, user, output or work directory");
        return SKV_DENIED;
    }
    if (strlen(id) < JOB_OWNED_ID_BYTES) {
        return SKV_OK; /* only users with a worker's permissions can create such a job */
    }
    const char *user = text_of(job, "user"), *task_prefix = text_of(input, "prefix");
    int code = job_query_permission(client, id, user, JOB_ACTION_RUN, "");
    (void)snprintf(why, SKV_ERROR_TEXT_BYTES,
                   "user '%.64s' does not exist, does not own the job, or may not run jobs", user);
    const char *needs[][2] = {
        {JOB_ACTION_READ, task_prefix != NULL ? task_prefix : text_of(job, "input_prefix")},
        {JOB_ACTION_WRITE, text_of(job, "output_prefix")}};
    for (size_t i = 0; i < sizeof(needs) / sizeof(needs[0]) && code == SKV_OK; i++) {
        if (needs[i][1] != NULL) {
            code = job_query_permission(client, id, user, needs[i][0], needs[i][1]);
            (void)snprintf(why, SKV_ERROR_TEXT_BYTES,
                           "user '%.64s' has no permission to %s the prefix '%.100s'", user,
                           needs[i][0], needs[i][1]);
        }
    }
    return code;
}
