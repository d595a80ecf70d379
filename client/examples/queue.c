/* A work queue: items in order, each worked at by one worker, and by another one if that one dies.
 *
 *     cc queue.c -o queue $(pkg-config --cflags --libs shardkv)
 *     export SHARDKV_CONTROLLERS=127.0.0.1:7001
 *     ./queue add NAME TEXT...            # each text is an item; all are added, or none
 *     ./queue work NAME COMMAND...        # runs COMMAND... TEXT for each, until none is left
 *
 * An item is done when its command ends with 0. If it ends otherwise, the item is given back, and
 * the worker ends with that exit code, 128 + N if signal N killed it. Other troubles have the exit
 * codes below. Start up to WORKERS_MAX workers, where you like.
 *
 * At least once. Every item is worked at until a worker says that it is done, then never again.
 * But a worker can die between its work and saying so, or be paused for so long that another one
 * takes the item: then it is worked at twice, even at the same time. Exactly once is the work's own
 * business, since only the work can store its result and the fact that it is done in one step. For
 * that QUEUE_ITEM in the command's environment is the item's number, which no other item ever has:
 *
 *     INSERT INTO results (item, ...) VALUES (:item, ...) ON CONFLICT (item) DO NOTHING
 *
 * In shardkv: skv_cas of a row named after the number, which must be absent (version 0).
 *
 * How. All rows share the tag {queue:NAME}, so that transactions can change them together:
 *
 *     {queue:NAME}                  the last number given
 *     {queue:NAME}/NUMBER/claim     who works at this item; empty: nobody
 *     {queue:NAME}/NUMBER/text
 *
 * A worker sets its claim again and again, if that is still its own. Each time gives it another
 * version. Whoever has seen one version for LEASE_MS by its own clock takes the item. */
#define _GNU_SOURCE
#include <err.h>
#include <shardkv.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { EXIT_UNKNOWN = 122, EXIT_LOST, EXIT_CLUSTER, EXIT_USAGE, EXIT_NO_COMMAND = 127 };

enum {
    LEASE_MS = 4000, /* the same for all workers */
    RENEW_MS = LEASE_MS / 4,
    STOP_MS = LEASE_MS * 3 / 4, /* the rest is for killing, and for clocks that run unequally */
    LOOK_MS = 100,
    ANSWER_MS = 10000, /* a cluster that says nothing for so long is taken for dead */
    WORKERS_MAX = 64,  /* more of them would wait */
    TEXTS_MAX = SKV_STEPS_MAX / 2 - 1,
    KEY_BYTES = 256,
};

struct claim {
    char key[KEY_BYTES];
    uint64_t version;
    int64_t since_ms; /* when we first saw it so, or before we last set it */
};

struct worker {
    struct skv_client *client;
    const char *queue;
    char id[64];
    char *number;                   /* QUEUE_ITEM's value in the environment */
    sigset_t child_ends;            /* SIGCHLD, which is blocked, and waited for */
    struct claim seen[WORKERS_MAX]; /* of the first items, as the last look found them */
    size_t seen_count;
};

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static struct skv_step step(enum skv_step_kind kind, const char *key, const char *value,
                            uint64_t version)
{
    struct skv_step made = {.kind = kind, .key = key, .value = value, .version = version};
    made.key_size = strlen(key);
    made.value_size = strlen(value);
    return made;
}

static void add(struct skv_client *client, const char *queue, char **texts, size_t count)
{
    static char keys[2 * TEXTS_MAX][KEY_BYTES];
    static struct skv_step steps[SKV_STEPS_MAX];
    char last_key[KEY_BYTES], digits[32];
    snprintf(last_key, sizeof(last_key), "{queue:%s}", queue);
    struct skv_result result;
    do {
        skv_get(client, last_key, strlen(last_key), ANSWER_MS, &result);
        if (result.outcome != SKV_DONE) {
            errx(EXIT_CLUSTER, "cannot read %s: %s", last_key, skv_code_text(result.code));
        }
        snprintf(digits, sizeof(digits), "%.*s", (int)result.value_size,
                 result.value_size > 0 ? (const char *)result.value : "");
        skv_result_free(&result);
        unsigned long long last = strtoull(digits, NULL, 10);
        snprintf(digits, sizeof(digits), "%llu", last + count);
        steps[0] = step(SKV_IF_VERSION, last_key, "", result.version);
        steps[1] = step(SKV_THEN_PUT, last_key, digits, 0);
        for (size_t i = 0; i < count; i++) {
            char *claim = keys[2 * i], *text = keys[2 * i + 1];
            snprintf(claim, KEY_BYTES, "{queue:%s}/%020llu/claim", queue, last + i + 1);
            snprintf(text, KEY_BYTES, "{queue:%s}/%020llu/text", queue, last + i + 1);
            steps[2 * i + 2] = step(SKV_THEN_PUT, claim, "", 0);
            steps[2 * i + 3] = step(SKV_THEN_PUT, text, texts[i], 0);
        }
        skv_txn(client, steps, 2 * count + 2, sizeof(*steps), ANSWER_MS, &result);
    } while (result.code == SKV_VERSION_MISMATCH); /* somebody else has added some meanwhile */
    if (result.outcome == SKV_UNKNOWN) { /* to add it again could add it twice: the user decides */
        errx(EXIT_UNKNOWN, "outcome unknown: the items may have been added, or may be added later");
    }
    if (result.outcome == SKV_NOT_DONE) {
        errx(EXIT_CLUSTER, "nothing was added: %s", skv_code_text(result.code));
    }
}

/* Finds the first item that nobody works at, and gives its text; NULL: there is none. */
static char *look(struct worker *worker, struct claim *found)
{
    char prefix[KEY_BYTES], why[SKV_ERROR_TEXT_BYTES];
    snprintf(prefix, sizeof(prefix), "{queue:%s}/", worker->queue);
    struct skv_scan_options options = {.size = sizeof(options),
                                       .prefix = prefix,
                                       .prefix_size = strlen(prefix),
                                       .limit = 2 * WORKERS_MAX};
    struct skv_scan *scan;
    if (skv_scan_open(worker->client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        errx(EXIT_CLUSTER, "%s", why);
    }
    struct claim seen[WORKERS_MAX];
    size_t count = 0;
    char *text = NULL;
    bool is_free = false;
    const struct skv_row *row;
    while (text == NULL && (row = skv_scan_next(scan, ANSWER_MS))->code == SKV_OK) {
        const char *key = row->key;
        if (key[row->key_size - 1] == 't') { /* a text, which comes after its claim */
            text = is_free ? strndup(row->value_size > 0 ? row->value : "", row->value_size) : NULL;
            continue;
        }
        struct claim claim = {.version = row->version, .since_ms = now_ms()};
        snprintf(claim.key, sizeof(claim.key), "%.*s", (int)row->key_size, key);
        for (size_t i = 0; i < worker->seen_count; i++) {
            const struct claim *before = &worker->seen[i];
            if (before->version == claim.version && strcmp(before->key, claim.key) == 0) {
                claim = *before;
            }
        }
        is_free = row->value_size == 0 || now_ms() - claim.since_ms >= LEASE_MS;
        *found = claim;
        if (count < WORKERS_MAX) {
            seen[count++] = claim;
        }
    }
    if (text == NULL && row->code != SKV_NOT_FOUND) {
        errx(EXIT_CLUSTER, "cannot read %s: %s", prefix, skv_code_text(row->code));
    }
    skv_scan_close(scan);
    memcpy(worker->seen, seen, count * sizeof(*seen));
    worker->seen_count = count;
    return text;
}

/* Sets who works at the item, if its claim has this version, or (0) is ours. Only an answer that
 * says so makes it ours, or ours for longer. */
static int set_claim(struct worker *worker, struct claim *claim, uint64_t version, const char *id,
                     int64_t timeout_ms)
{
    enum skv_step_kind condition = version != 0 ? SKV_IF_VERSION : SKV_IF_VALUE;
    struct skv_step steps[] = {step(condition, claim->key, worker->id, version),
                               step(SKV_THEN_PUT, claim->key, id, 0)};
    int64_t before_ms = now_ms();
    struct skv_result result;
    skv_txn(worker->client, steps, 2, sizeof(*steps), (uint32_t)timeout_ms, &result);
    claim->since_ms = result.outcome == SKV_DONE ? before_ms : claim->since_ms;
    return result.code;
}

/* Returns the exit code. */
static int run(struct worker *worker, struct claim *claim, char **command)
{
    pid_t parent = getpid(), child = fork();
    if (child < 0) {
        err(EXIT_NO_COMMAND, "cannot start a process");
    }
    if (child == 0) {
        setpgid(0, 0);                    /* so that all of it can be killed */
        prctl(PR_SET_PDEATHSIG, SIGKILL); /* without us nobody would renew */
        sigprocmask(SIG_UNBLOCK, &worker->child_ends, NULL);
        if (getppid() == parent) {
            execvp(command[0], command);
            warn("cannot run %s", command[0]);
        }
        _exit(EXIT_NO_COMMAND);
    }
    setpgid(child, child); /* whoever of the two is first */
    int status;
    while (waitpid(child, &status, WNOHANG) == 0) {
        int64_t left_ms = claim->since_ms + STOP_MS - now_ms();
        bool is_due = left_ms <= STOP_MS - RENEW_MS;
        if (left_ms <= 0 ||
            (is_due && set_claim(worker, claim, 0, worker->id, left_ms) == SKV_VERSION_MISMATCH)) {
            kill(-child, SIGKILL);
            waitpid(child, &status, 0);
            errx(EXIT_LOST, "%s could not be renewed in time: %s was killed", claim->key,
                 command[0]);
        }
        sigtimedwait(&worker->child_ends, NULL, &(struct timespec){.tv_nsec = LOOK_MS * 1000000});
    }
    return WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
}

static void finish(struct worker *worker, const struct claim *claim)
{
    char text[KEY_BYTES];
    snprintf(text, sizeof(text), "%.*stext", (int)(strlen(claim->key) - strlen("claim")),
             claim->key);
    struct skv_step steps[] = {step(SKV_IF_VALUE, claim->key, worker->id, 0),
                               step(SKV_THEN_DELETE, claim->key, "", 0),
                               step(SKV_THEN_DELETE, text, "", 0)};
    struct skv_result result;
    skv_txn(worker->client, steps, 3, sizeof(*steps), ANSWER_MS, &result);
    if (result.outcome != SKV_DONE) {
        errx(EXIT_LOST, "%s is done, but may be processed again: %s", text,
             skv_code_text(result.code));
    }
}

/* Until none is left. `text` is the last argument of the command. */
static int work(struct worker *worker, char **command, char **text)
{
    for (;;) {
        struct claim claim = {0};
        *text = look(worker, &claim);
        if (worker->seen_count == 0) {
            return 0;
        }
        if (*text == NULL) {
            usleep(LOOK_MS * 1000);
            continue;
        }
        int code = set_claim(worker, &claim, claim.version, worker->id, RENEW_MS);
        if (code == SKV_OK) {
            sprintf(worker->number, "%llu", strtoull(strstr(claim.key, "}/") + 2, NULL, 10));
            int ended = run(worker, &claim, command);
            if (ended != 0) {
                set_claim(worker, &claim, 0, "", RENEW_MS); /* if not done, the lease runs out */
                return ended;
            }
            finish(worker, &claim);
        } else if (code != SKV_VERSION_MISMATCH) { /* that is: somebody was faster */
            warnx("cannot claim %s yet: %s", claim.key, skv_code_text(code));
        }
        free(*text);
    }
}

int main(int count, char **arguments)
{
    bool adds = count > 3 && strcmp(arguments[1], "add") == 0;
    if (count < 4 || (!adds && strcmp(arguments[1], "work") != 0) || strlen(arguments[2]) > 200 ||
        strpbrk(arguments[2], "{}") != NULL || (adds && count - 3 > TEXTS_MAX)) {
        errx(EXIT_USAGE,
             "usage: queue add NAME TEXT... (up to %d), or queue work NAME COMMAND...; NAME has "
             "up to 200 bytes and no braces",
             TEXTS_MAX);
    }
    struct worker worker = {.queue = arguments[2]};
    unsigned long long random;
    if (getentropy(&random, sizeof(random)) != 0) {
        err(EXIT_USAGE, "cannot generate a random number");
    }
    snprintf(worker.id, sizeof(worker.id), "%ld %016llx", (long)getpid(), random);
    static char number[64] = "QUEUE_ITEM="; /* in the environment before there are other threads */
    putenv(number);
    worker.number = number + strlen(number);
    sigemptyset(&worker.child_ends);
    sigaddset(&worker.child_ends, SIGCHLD);
    signal(SIGCHLD, SIG_DFL);
    sigprocmask(SIG_BLOCK, &worker.child_ends, NULL); /* the library's threads inherit that */
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(&(struct skv_options){0}, &worker.client, why, sizeof(why)) != SKV_OK) {
        errx(EXIT_CLUSTER, "%s", why);
    }
    int code = 0;
    if (adds) {
        add(worker.client, worker.queue, arguments + 3, (size_t)count - 3);
    } else { /* COMMAND... moves down by one place, and so leaves one for the text */
        memmove(arguments + 2, arguments + 3, ((size_t)count - 3) * sizeof(*arguments));
        code = work(&worker, arguments + 2, &arguments[count - 1]);
    }
    skv_close(worker.client);
    return code;
}
