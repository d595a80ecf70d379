/* See job_rivals.h. */
#include "mapreduce/job_rivals.h"

#include <stdio.h>
#include <string.h>

struct search {
    struct skv_client *client;
    const json_t *job;
    uint64_t version_max; /* of a rival's description */
    char *rival;
    int code;
};

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

static bool is_same_place(const json_t *one, const json_t *other)
{
    const char *prefix = text_of(one, "output_prefix");
    const char *others = text_of(other, "output_prefix");
    if (prefix != NULL && others != NULL) {
        size_t size = strlen(prefix) < strlen(others) ? strlen(prefix) : strlen(others);
        return strncmp(prefix, others, size) == 0;
    }
    const json_t *folder = json_object_get(one, "output");
    return folder != NULL && json_equal(folder, json_object_get(other, "output"));
}

static bool look_at_job(void *context, const struct skv_row *row)
{
    struct search *search = context;
    size_t prefix = strlen(JOB_TAG "live/");
    char key[JOB_KEY_BYTES];
    char id[JOB_ID_BYTES] = "";
    json_t *job = NULL;
    uint64_t version = 0;
    if (row->key_size <= prefix || row->key_size - prefix >= sizeof(id)) {
        return true;
    }
    memcpy(id, (const char *)row->key + prefix, row->key_size - prefix);
    int code = job_get(search->client, job_key(key, "job", id), &job, &version);
    bool is_skipped = code == SKV_NOT_FOUND || code == SKV_DENIED || code == SKV_INVALID;
    search->code = is_skipped ? SKV_OK : code;
    if (code == SKV_OK && version <= search->version_max && is_same_place(search->job, job) &&
        strcmp(id, text_of(search->job, "id")) != 0) {
        memcpy(search->rival, id, sizeof(id));
    }
    json_decref(job);
    return search->code == SKV_OK && search->rival[0] == '\0';
}

static int find(struct skv_client *client, const json_t *job, uint64_t version_max,
                char rival[JOB_ID_BYTES])
{
    struct search search = {
        .client = client, .job = job, .version_max = version_max, .rival = rival};
    rival[0] = '\0';
    int code = job_scan(client, JOB_TAG "live/", look_at_job, &search);
    return code == SKV_OK ? search.code : code;
}

int job_find_rival(struct skv_client *client, const json_t *job, char rival[JOB_ID_BYTES])
{
    return find(client, job, UINT64_MAX, rival);
}

static bool note_row(void *has_rows, const struct skv_row *row)
{
    (void)row;
    *(bool *)has_rows = true;
    return false;
}

/* A runner that has fallen behind may have seen its own job's output. */
static int refuse_while_mapping(struct skv_client *client, const char *id)
{
    char key[JOB_KEY_BYTES];
    struct skv_result result;
    enum job_phase phase = JOB_NEW;
    (void)job_key(key, "live", id);
    int code = skv_get(client, key, strlen(key), JOB_ANSWER_MS, &result);
    bool is_mapping = code == SKV_OK &&
                      job_phase_parse(bytes_of(result.value, result.value_size), &phase) &&
                      phase == JOB_MAP;
    skv_result_free(&result);
    return is_mapping ? SKV_DENIED : code;
}

/* The rivals come first: if one has ended by then, its output is there. */
int job_check_output(struct skv_client *client, const json_t *job, char why[SKV_ERROR_TEXT_BYTES])
{
    const char *prefix = text_of(job, "output_prefix");
    char key[JOB_KEY_BYTES];
    char rival[JOB_ID_BYTES] = "";
    json_t *stored = NULL;
    uint64_t version = 0;
    bool has_rows = false;
    int code = job_get(client, job_key(key, "job", text_of(job, "id")), &stored, &version);
    json_decref(stored);
    code = code == SKV_OK ? find(client, job, version, rival) : code;
    /* The task itself refuses the reserved prefix. */
    if (code == SKV_OK && rival[0] == '\0' && prefix != NULL &&
        !bytes_has_prefix(bytes_of_string(prefix), bytes_of_string(JOB_OWN_PREFIX))) {
        code = job_scan_some(client, prefix, 1, note_row, &has_rows);
        code = code == SKV_DENIED ? SKV_OK : code; /* a worker need not be able to read it */
    }
    (void)snprintf(why, SKV_ERROR_TEXT_BYTES,
                   "another job writes to the same output, or has written there; choose another "
                   "--output");
    return rival[0] != '\0' || has_rows ? refuse_while_mapping(client, text_of(job, "id")) : code;
}
