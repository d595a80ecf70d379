/* Submitting a job: the program is copied, the output's place is looked at, and all tasks become rows. */
#include "shardctl/job/job.h"

#include "base/rng.h"
#include "mapreduce/executable.h"
#include "mapreduce/files.h"
#include "mapreduce/folder.h"
#include "mapreduce/job_permissions.h"
#include "mapreduce/job_rivals.h"
#include "mapreduce/job_snapshot.h"
#include "proto/keys/gateway_keys.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { PATH_BYTES = 4096 };

/* ---- the program ---- */

/* A word without a slash is one of those that are installed with shardctl. */
static int find_program(struct ctl *ctl, const char *program, char path[PATH_BYTES])
{
    char own[PATH_BYTES] = "";
    if (strchr(program, '/') != NULL) {
        (void)snprintf(path, PATH_BYTES, "%s", program);
    } else if (readlink("/proc/self/exe", own, sizeof(own) - 1) < 0 || strrchr(own, '/') == NULL) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot locate the shardctl executable: %s",
                        strerror(errno));
    } else {
        *strrchr(own, '/') = '\0';
        (void)snprintf(path, PATH_BYTES, "%s/%s/%s.so", own, SHARDKV_APPLICATIONS, program);
    }
    if (access(path, R_OK) != 0) {
        return strchr(program, '/') != NULL
                   ? ctl_usage(ctl, "cannot read %s: %s", path, strerror(errno))
                   : ctl_usage(ctl,
                               "there is no application '%s' (%s); to run your own program, give "
                               "its path: ./%s",
                               program, path, program);
    }
    return CTL_DONE;
}

static bool is_object(const char *path)
{
    size_t size = strlen(path);
    return size > 3 && strcmp(path + size - 3, ".so") == 0;
}

static int check_script(struct ctl *ctl, const char *path)
{
    char why[EXECUTABLE_WHY_BYTES];
    struct stat file;
    bool is_script = !is_object(path) && stat(path, &file) == 0 && S_ISREG(file.st_mode);
    return is_script && executable_find_defect(path, why)
               ? ctl_fail(ctl, CTL_NOT_DONE, "cannot run %s: %s", path, why)
               : CTL_DONE;
}

/* Workers run this copy, so that nobody changes the program between two tasks. */
static int copy_program(struct ctl *ctl, const char *from, const char *work)
{
    char to[PATH_BYTES + 16], bytes[65536];
    ssize_t size = 0;
    (void)snprintf(to, sizeof(to), "%s/program", work);
    int in = open(from, O_RDONLY | O_CLOEXEC);
    int out = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0777);
    while (in >= 0 && out >= 0 && (size = read(in, bytes, sizeof(bytes))) > 0) {
        if (write(out, bytes, (size_t)size) != size) {
            size = -1;
            break;
        }
    }
    bool failed = in < 0 || out < 0 || size < 0 || fsync(out) != 0;
    int error = errno;
    (void)close(in);
    (void)close(out);
    return failed
               ? ctl_fail(ctl, CTL_NOT_DONE, "cannot copy %s to %s: %s", from, to, strerror(error))
               : CTL_DONE;
}

/* ---- the output ---- */

const char *job_prefix_of(const char *place)
{
    return strncmp(place, "key:", 4) == 0 ? place + 4 : NULL;
}

static int check_prefix(struct ctl *ctl, struct skv_client *client, const char *prefix)
{
    char why[SKV_ERROR_TEXT_BYTES];
    struct skv_scan_options options = {.size = sizeof(options),
                                       .prefix = prefix,
                                       .prefix_size = strlen(prefix),
                                       .limit = 1,
                                       .keys_only = 1};
    struct skv_scan *scan;
    if (prefix[0] == '\0' || strncmp(prefix, JOB_OWN_PREFIX, strlen(JOB_OWN_PREFIX)) == 0) {
        return ctl_usage(ctl,
                         "invalid --output=key:%s: give a prefix of your own, such as "
                         "key:by-customer/",
                         prefix);
    }
    const struct gateway_keys *reserved = gateway_keys_find(bytes_of_string(prefix));
    if (reserved != NULL) {
        return ctl_usage(ctl, "invalid --output=key:%s: %s", prefix, reserved->refusal);
    }
    if (skv_scan_open(client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        return ctl_usage(ctl, "--output=key:%s: %s", prefix, why);
    }
    int code = skv_scan_next(scan, JOB_ANSWER_MS)->code;
    skv_scan_close(scan);
    return code == SKV_NOT_FOUND ? CTL_DONE
           : code == SKV_OK      ? ctl_fail(ctl, CTL_NOT_DONE,
                                            "rows already exist under key:%s; choose another prefix, or "
                                                 "delete them with: shardctl delete --prefix '%s'",
                                            prefix, prefix)
                                 : job_fail_code(ctl, code, "checking the output");
}

/* An empty folder can be replaced as one that is not there. */
static bool is_free(const char *path)
{
    struct stat stat;
    DIR *folder = opendir(path);
    size_t entries = 0;
    if (folder == NULL) {
        return lstat(path, &stat) != 0 && errno == ENOENT;
    }
    while (readdir(folder) != NULL) {
        entries++;
    }
    (void)closedir(folder);
    return entries <= 2; /* . and .. */
}

/* Its parent's true path, and its own name. */
static int find_folder(struct ctl *ctl, const char *output, char path[PATH_BYTES])
{
    char copy[PATH_BYTES], parent[PATH_BYTES];
    (void)snprintf(copy, sizeof(copy), "%s", output);
    size_t size = strlen(copy);
    while (size > 1 && copy[size - 1] == '/') {
        copy[--size] = '\0';
    }
    char *slash = strrchr(copy, '/');
    const char *name = slash != NULL ? slash + 1 : copy;
    if (name[0] == '\0' || strcmp(name, ".") == 0 || strcmp(name, "..") == 0) {
        return ctl_usage(ctl, "invalid --output=%s: give the name of a new directory", output);
    }
    if (slash != NULL) {
        *slash = '\0';
    }
    if (realpath(slash == NULL ? "." : copy[0] == '\0' ? "/" : copy, parent) == NULL) {
        return ctl_usage(ctl, "--output=%s: %s: %s", output, copy, strerror(errno));
    }
    (void)snprintf(path, PATH_BYTES, "%s/%s", strcmp(parent, "/") == 0 ? "" : parent, name);
    return is_free(path) ? CTL_DONE
                         : ctl_fail(ctl, CTL_NOT_DONE,
                                    "%s already exists; choose another name, or delete it", path);
}

/* ---- others' output ---- */

/* The job is known to others by now, so of two that are submitted at one moment at least one finds the other; and if
 * that one has just ended, its output is there. */
static int check_rivals(struct ctl *ctl, struct skv_client *client, const json_t *job)
{
    char rival[JOB_ID_BYTES];
    const char *prefix = json_string_value(json_object_get(job, "output_prefix"));
    int code = job_find_rival(client, job, rival);
    if (code != SKV_OK) {
        return job_fail_code(ctl, code, "checking other jobs");
    }
    if (rival[0] != '\0') {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "job %s writes to the same output; wait for it to finish, or cancel it",
                        rival);
    }
    return prefix != NULL ? check_prefix(ctl, client, prefix) : CTL_DONE;
}

/* ---- where it will be ---- */

/* With authorization, output rows are staged in the cluster, where other users' programs cannot
 * read or change them. A query for an empty user name succeeds only without authorization. */
static bool may_stage_in_files(struct skv_client *client, const char *id)
{
    if (strlen(id) < JOB_OWNED_ID_BYTES ||
        job_query_permission(client, id, "", JOB_ACTION_RUN, "") == SKV_OK) {
        return true;
    }
    fprintf(stderr,
            "warning: --work is ignored with authorization; the output is staged in the cluster\n");
    return false;
}

/* Where the output will be, and the folder, if any, for all that comes before it. */
static int find_output(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
                       const char *id, json_t *job)
{
    char path[PATH_BYTES], work[2 * PATH_BYTES] = "";
    const char *prefix = job_prefix_of(flags->output);
    int code = CTL_DONE;
    if (prefix != NULL) {
        code = check_prefix(ctl, client, prefix);
        if (code == CTL_DONE && flags->work != NULL && realpath(flags->work, path) == NULL) {
            code = ctl_usage(ctl, "--work=%s: %s", flags->work, strerror(errno));
        } else if (code == CTL_DONE && flags->work != NULL && may_stage_in_files(client, id)) {
            (void)snprintf(work, sizeof(work), "%s/.shardkv-job.%s", path, id);
        }
        (void)json_object_set_new(job, "output_prefix", json_string(prefix));
    } else if (flags->work != NULL) {
        code = ctl_usage(ctl,
                         "--work applies only to --output=key:...; file output is staged next to "
                         "the output directory");
    } else {
        code = find_folder(ctl, flags->output, path);
        if (code == CTL_DONE) {
            char *name = strrchr(path, '/');
            (void)snprintf(work, sizeof(work), "%.*s/.%s.%s", (int)(name - path), path, name + 1,
                           id);
            (void)json_object_set_new(job, "output", json_string(path));
        }
    }
    if (code == CTL_DONE && work[0] != '\0' &&
        json_object_set_new(job, "work", json_string(work)) != 0) {
        code = ctl_usage(ctl, "a directory name is not UTF-8: %s", work);
    }
    return code;
}

/* ---- submitting ---- */

/* Jobs are listed by their ids, so one that is begun later has a higher one, also within a second. */
static void make_id(const struct ctl *ctl, char id[JOB_ID_BYTES])
{
    uint64_t now_ns = clock_wall_ns(ctl->clock);
    time_t now = (time_t)(now_ns / NS_PER_S);
    struct tm parts;
    (void)gmtime_r(&now, &parts);
    size_t size = strftime(id, JOB_ID_BYTES, "%Y%m%d-%H%M%S", &parts);
    (void)snprintf(id + size, JOB_ID_BYTES - size, "-%03u%02x",
                   (unsigned)(now_ns % NS_PER_S / NS_PER_MS),
                   (unsigned)(rng_seed_from_system() & 0xff));
}

static json_t *describe(const struct ctl *ctl, const struct job_flags *flags, const char *program,
                        const char *path, const char *id)
{
    char host[256] = "";
    const char *slash = strrchr(program, '/');
    (void)gethostname(host, sizeof(host) - 1);
    return json_pack(
        "{s:s, s:s*, s:s, s:I, s:b, s:s, s:I, s:I, s:I, s:I, s:b, s:b, s:b, s:b}", "id", id, "name",
        slash != NULL ? slash + 1 : program, "host", host, "submitted_ms",
        (json_int_t)(clock_wall_ns(ctl->clock) / NS_PER_MS), "object", is_object(path), "format",
        flags->format, "parts", (json_int_t)flags->parts, "memory", (json_int_t)flags->memory_bytes,
        "attempts", (json_int_t)flags->attempts, "timeout_ms",
        (json_int_t)(flags->timeout_ns / NS_PER_MS), "combine", flags->combine, "whole_files",
        flags->whole_files, "skip_bad", flags->skip_bad, "second_runners", flags->second_runners);
}

static json_t *empty_tasks(uint64_t count)
{
    json_t *tasks = json_array();
    for (uint64_t i = 0; i < count; i++) {
        (void)json_array_append_new(tasks, json_pack("{s:{}}", "input"));
    }
    return tasks;
}

static int upload_program(struct ctl *ctl, struct skv_client *client, const char *path,
                          const char *id)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int code = fd < 0 ? SKV_IO : files_put(client, id, "program", fd);
    int error = errno;
    if (fd >= 0) {
        (void)close(fd);
    }
    return code == SKV_OK ? CTL_DONE
           : code == SKV_IO
               ? ctl_fail(ctl, CTL_NOT_DONE, "cannot read %s: %s", path, strerror(error))
               : job_fail_code(ctl, code, "storing the program");
}

/* Workers under another account need to write there, which the submitter allows with its umask.
 * Accounts that could only read get no access. The output gets the same permissions. */
static mode_t work_directory_mode(void)
{
    mode_t mask = umask(077);
    (void)umask(mask);
    return S_IRWXU | ((mask & S_IWGRP) == 0 ? S_IRWXG : 0) | ((mask & S_IWOTH) == 0 ? S_IRWXO : 0);
}

/* Puts the program where workers find it. That of a job with an owner is always stored in the
 * cluster, where only the owner can change it. */
static int give_program(struct ctl *ctl, struct skv_client *client, const char *path,
                        const char *id, const json_t *job)
{
    const char *work = json_string_value(json_object_get(job, "work"));
    bool uploads = work == NULL || json_object_get(job, "user") != NULL;
    int code = uploads ? upload_program(ctl, client, path, id) : CTL_DONE;
    if (work == NULL || code != CTL_DONE) {
        return code;
    }
    if (mkdir(work, work_directory_mode()) != 0) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot create %s: %s", work, strerror(errno));
    }
    return uploads ? CTL_DONE : copy_program(ctl, path, work);
}

static int take_snapshot(struct ctl *ctl, struct skv_client *client, const char *id,
                         const json_t *maps)
{
    const json_t *input = json_object_get(json_array_get(maps, 0), "input");
    const char *prefix = json_string_value(json_object_get(input, "prefix")); /* the same in all */
    char why[SKV_ERROR_TEXT_BYTES] = "";
    int code = job_snapshot_create(client, id, prefix != NULL ? prefix : "", why);
    if (code == SKV_UNSUPPORTED) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "cannot take a snapshot of the input: %s; upgrade all servers, and run "
                        "'shardctl upgrade finish'",
                        why);
    }
    return code == SKV_OK ? CTL_DONE : job_fail_code(ctl, code, "submitting the job");
}

/* All tasks, then the word that lets workers begin. */
static int add_tasks(struct skv_client *client, const char *id, const json_t *job, json_t *maps)
{
    json_t *reduces = empty_tasks((uint64_t)json_integer_value(json_object_get(job, "parts")));
    json_t *one = empty_tasks(1);
    int code = job_add_tasks(client, id, JOB_MAP, maps);
    code = code == SKV_OK ? job_add_tasks(client, id, JOB_REDUCE, reduces) : code;
    if (code == SKV_OK) {
        bool rows = json_object_get(job, "output_prefix") != NULL;
        code = job_add_tasks(client, id, JOB_COMMIT, rows ? reduces : one);
    }
    json_decref(reduces);
    json_decref(one);
    return code == SKV_OK ? job_begin(client, id) : code;
}

/* job_delete_work_fn */
static bool delete_work(void *context, const char *work)
{
    (void)context;
    return folder_delete(work);
}

/* The job's row comes first: whoever finds it can cancel the job, and all that belongs to it is deleted, also when this
 * process ends halfway. */
static int submit(struct ctl *ctl, struct skv_client *client, const char *path, const char *id,
                  const json_t *job, json_t *maps)
{
    char why[SKV_ERROR_TEXT_BYTES];
    int code = job_check_permissions(client, id, job, NULL, why);
    if (code == SKV_DENIED) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s", why);
    }
    code = code == SKV_OK ? job_create(client, id, job) : code;
    if (code != SKV_OK) {
        return job_fail_code(ctl, code, "submitting the job");
    }
    code = check_rivals(ctl, client, job);
    if (code == CTL_DONE) {
        code = give_program(ctl, client, path, id, job);
    }
    if (code == CTL_DONE && json_is_true(json_object_get(job, "snapshot"))) {
        code = take_snapshot(ctl, client, id, maps);
    }
    if (code == CTL_DONE) {
        int error = add_tasks(client, id, job, maps);
        code = error == SKV_OK ? CTL_DONE : job_fail_code(ctl, error, "submitting the job");
    }
    if (code != CTL_DONE &&
        job_end(client, id, "failed", "the job could not be submitted") == SKV_OK &&
        job_clean(client, id, delete_work, NULL) == SKV_OK) {
        (void)job_forget(client, id);
    }
    return code;
}

static int check_flags(struct ctl *ctl, const struct job_flags *flags, bool object)
{
    if (flags->input == NULL || flags->output == NULL) {
        return ctl_usage(ctl, "job run needs --input and --output");
    }
    if (strcmp(flags->format, "tsv") != 0 && strcmp(flags->format, "json") != 0) {
        return ctl_usage(ctl, "--format=%s: must be tsv or json", flags->format);
    }
    if (flags->combine && object) {
        return ctl_usage(ctl,
                         "--combine applies only to executables; a shared object sets its "
                         "combine function in MR_APPLICATION");
    }
    if (flags->whole_files && !object && strcmp(flags->format, "json") != 0) {
        return ctl_usage(ctl,
                         "--whole-files needs --format=json with an executable, because files "
                         "contain newlines");
    }
    return CTL_DONE;
}

/* Workers do not delete a folder that is outside their writable paths. */
static void delete_work_of_ended_job(struct skv_client *client, const char *id, const json_t *job)
{
    char key[JOB_KEY_BYTES];
    json_t *ended = NULL;
    const char *work = json_string_value(json_object_get(job, "work"));
    if (work != NULL && job_get(client, job_key(key, "ended", id), &ended, NULL) == SKV_OK) {
        (void)folder_delete(work);
        json_decref(ended);
    }
}

int job_run(struct ctl *ctl, struct skv_client *client, const struct job_flags *flags,
            const char *program)
{
    char path[PATH_BYTES], id[JOB_ID_BYTES];
    json_t *maps = NULL, *job = NULL;
    int code = find_program(ctl, program, path);
    code = code == CTL_DONE ? check_flags(ctl, flags, is_object(path)) : code;
    code =
        code == CTL_DONE
            ? job_find_input(ctl, client, flags,
                             strcmp(program, "wc") == 0 || strcmp(program, "indexer") == 0, &maps)
            : code;
    if (code == CTL_DONE) {
        make_id(ctl, id);
        job = describe(ctl, flags, program, path, id);
        code = job != NULL ? job_set_owner(ctl, client, id, job)
                           : ctl_usage(ctl, "the program's name is not UTF-8");
    }
    code = code == CTL_DONE ? find_output(ctl, client, flags, id, job) : code;
    code = code == CTL_DONE ? check_script(ctl, path) : code;
    if (code == CTL_DONE) {
        (void)json_object_set_new(job, "maps", json_integer((json_int_t)json_array_size(maps)));
        if (job_prefix_of(flags->input) != NULL) {
            (void)json_object_set_new(job, "snapshot", json_true());
            (void)json_object_set_new(job, "input_prefix",
                                      json_string(job_prefix_of(flags->input)));
        }
        code = submit(ctl, client, path, id, job, maps);
    }
    json_decref(maps);
    if (code == CTL_DONE && flags->wait) {
        code = job_wait(ctl, client, id);
        if (code != CTL_DONE) {
            delete_work_of_ended_job(client, id, job);
        }
        json_decref(job);
        return code;
    }
    json_decref(job);
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:s}", "id", id));
    } else if (code == CTL_DONE) {
        printf("%s\n", id);
    }
    return code;
}
