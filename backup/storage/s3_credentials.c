/* See s3_credentials.h. */
#include "backup/storage/s3_credentials.h"

#include "backup/storage/s3_http.h"
#include "backup/storage/s3_xml.h"
#include "backup/when.h"
#include "base/assert.h"
#include "base/clock.h"
#include "base/flags/secrets.h"
#include "base/text/text_file.h"
#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { INPUT_BYTES_MAX = 64 * 1024, PROCESS_TIMEOUT_S = 60, PROCESS_POLL_MS = 10 };

void s3_credentials_deinit(struct s3_credentials *credentials)
{
    free(credentials->key_id);
    free(credentials->secret);
    free(credentials->token);
    *credentials = (struct s3_credentials){0};
}

/* Sets the expiry time. Returns what is wrong with the issued credentials, or NULL. */
static const char *complete(struct s3_credentials *credentials, const char *expiration)
{
    if (credentials->key_id == NULL || credentials->secret == NULL) {
        return "AccessKeyId or SecretAccessKey is missing";
    }
    if (expiration != NULL && !when_parse(expiration, 0, &credentials->expires_ms)) {
        return "Expiration is not a time such as 2026-12-19T14:05:30Z";
    }
    return NULL;
}

/* ---- credential_process ---- */

/* Returns 0 or an errno value. */
static int spawn(const char *command, pid_t *pid, int *output_fd)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return errno;
    }
    char shell[] = "/bin/sh";
    char option[] = "-c";
    char *arguments[] = {shell, option, mem_strdup(command), NULL};
    posix_spawn_file_actions_t actions;
    int error = posix_spawn_file_actions_init(&actions);
    ASSERT(error == 0);
    error = posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
    error = error != 0 ? error : posix_spawn(pid, shell, &actions, NULL, arguments, environ);
    (void)posix_spawn_file_actions_destroy(&actions);
    free(arguments[2]);
    (void)close(ends[1]);
    if (error != 0) {
        (void)close(ends[0]);
    }
    *output_fd = ends[0];
    return error;
}

/* Reads until the process exits, not until the pipe closes: an agent that the process has started
 * may keep the pipe open. Returns false if the process exceeded a limit. */
static bool collect(pid_t pid, int fd, struct buf *output, int *status)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + PROCESS_TIMEOUT_S * NS_PER_S;
    struct pollfd input = {.fd = fd, .events = POLLIN};
    bool exited = false;
    while (output->size <= INPUT_BYTES_MAX && clock_now_ns(clock_system()) < deadline_ns) {
        int ready = poll(&input, 1, exited ? 0 : PROCESS_POLL_MS);
        if (ready > 0) {
            ssize_t got = read(fd, buf_reserve(output, BUFSIZ), BUFSIZ);
            output->size += got > 0 ? (size_t)got : 0;
            input.fd = got == 0 ? -1 : fd;
        } else if (ready == 0 && exited) {
            return true;
        }
        exited = exited || waitpid(pid, status, WNOHANG) != 0;
    }
    if (!exited) {
        (void)kill(pid, SIGKILL);
        (void)waitpid(pid, status, 0);
    }
    return false;
}

/* gives; NULL if the field is missing, null or empty. */
static char *string_field(const json_t *object, const char *name)
{
    const char *value = json_string_value(json_object_get(object, name));
    return value != NULL && value[0] != '\0' ? mem_strdup(value) : NULL;
}

static const char *parse_output(struct bytes output, struct s3_credentials *out)
{
    json_t *object = json_loadb((const char *)output.data, output.size, 0, NULL);
    char *expiration = string_field(object, "Expiration");
    out->key_id = string_field(object, "AccessKeyId");
    out->secret = string_field(object, "SecretAccessKey");
    out->token = string_field(object, "SessionToken");
    const char *problem = json_integer_value(json_object_get(object, "Version")) == 1
                              ? complete(out, expiration)
                              : "expected a JSON object with \"Version\": 1";
    free(expiration);
    json_decref(object);
    return problem;
}

bool s3_credentials_from_process(const char *command, struct s3_credentials *out, char *why,
                                 size_t why_size)
{
    pid_t pid = 0;
    int fd = -1;
    int error = spawn(command, &pid, &fd);
    if (error != 0) {
        (void)snprintf(why, why_size, "cannot run credential_process: %s", strerror(error));
        return false;
    }
    struct buf output = {0};
    int status = 0;
    bool good = false;
    if (!collect(pid, fd, &output, &status)) {
        (void)snprintf(why, why_size,
                       "credential_process ran for over %d s or printed over %d bytes",
                       PROCESS_TIMEOUT_S, INPUT_BYTES_MAX);
    } else if (status != 0) {
        (void)snprintf(why, why_size,
                       "credential_process failed with %s %d; check the command in the AWS profile",
                       WIFEXITED(status) ? "exit code" : "signal",
                       WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
    } else {
        const char *problem = parse_output(buf_view(&output), out);
        good = problem == NULL;
        if (!good) {
            (void)snprintf(why, why_size, "invalid output of credential_process: %s", problem);
        }
    }
    (void)close(fd);
    buf_deinit(&output);
    return good;
}

/* ---- web identity ---- */

static bool build_form(const struct s3_web_identity *identity, struct buf *form, char *why,
                       size_t why_size)
{
    struct buf file = {0};
    const char *reason = "it is empty";
    int error = text_file_read(identity->token_file, INPUT_BYTES_MAX, &file, &reason);
    char *rest = NULL;
    const char *token = strtok_r((char *)file.data, " \t\n", &rest);
    bool good = error == 0 && token != NULL;
    if (good) {
        buf_printf(form, "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=");
        s3_encode(form, identity->role_arn, false);
        buf_printf(form, "&RoleSessionName=");
        s3_encode(form, identity->session_name, false);
        buf_printf(form, "&WebIdentityToken=");
        s3_encode(form, token, false);
    } else {
        (void)snprintf(why, why_size, "cannot read the web identity token file %s: %s",
                       secret_hide_path(identity->token_file), reason);
    }
    buf_deinit(&file);
    return good;
}

static const char *parse_response(struct bytes body, struct s3_credentials *out)
{
    char *expiration = s3_xml_text(body, "Expiration");
    out->key_id = s3_xml_text(body, "AccessKeyId");
    out->secret = s3_xml_text(body, "SecretAccessKey");
    out->token = s3_xml_text(body, "SessionToken");
    const char *problem = complete(out, expiration);
    free(expiration);
    return problem;
}

bool s3_credentials_from_web_identity(const struct s3_web_identity *identity,
                                      struct s3_credentials *out, char *why, size_t why_size)
{
    struct buf form = {0};
    if (!build_form(identity, &form, why, why_size)) {
        return false;
    }
    const struct s3_http_request request = {.method = "POST",
                                            .url = identity->endpoint,
                                            .headers =
                                                "Content-Type: application/x-www-form-urlencoded\n",
                                            .body = buf_view(&form),
                                            .ca_bundle = identity->ca_bundle,
                                            .secret = "the web identity token"};
    struct s3_http *http = s3_http_create();
    struct s3_reply reply = {0};
    enum s3_result result = S3_RETRY;
    for (uint32_t attempt = 0; result == S3_RETRY && s3_http_back_off(attempt); attempt++) {
        result = s3_http_send(http, &request, &reply);
    }
    const char *problem =
        result == S3_DONE ? parse_response(buf_view(&reply.body), out) : reply.why;
    if (problem != NULL) {
        (void)snprintf(why, why_size, "cannot assume role %s with a web identity at %s: %s",
                       identity->role_arn, identity->endpoint, problem);
    }
    s3_reply_deinit(&reply);
    s3_http_destroy(http);
    buf_deinit(&form);
    return problem == NULL;
}
