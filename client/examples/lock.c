/* A lock with fencing tokens, which also is leader election: runs a command while it has the lock.
 *
 *     cc lock.c -o lock $(pkg-config --cflags --libs shardkv)
 *     SHARDKV_CONTROLLERS=127.0.0.1:7001 ./lock NAME COMMAND...
 *
 * Start it on several machines: one command runs, and when its machine dies, another one begins.
 *
 * How. The row lock:NAME holds the owner's id, and is empty while the lock is free. Every change
 * gives the row a higher version. Nobody's wall clock counts: the owner sets the row again and
 * again, if it still has the version that it last gave it. Whoever waits, and has seen one version
 * for LEASE_MS by its own clock, takes the lock if the row still has that version. The owner counts
 * from before its last renewal, so its lease ends first, and its command is killed before that, at
 * STOP_MS.
 *
 * What it does not guarantee: that never two are at work. An owner that is paused (SIGSTOP, a
 * machine that is suspended or swaps) cannot kill its command in time, a killed one leaves behind
 * what its command has started, and a message may be on its way for long. That is what the token
 * is for: LOCK_TOKEN in the command's environment is the version with which the lock was taken,
 * higher than the token of every owner before. What the command changes has to remember the
 * highest token it has seen, and to refuse lower ones:
 *
 *     UPDATE report SET text = :text, token = :token WHERE token <= :token
 *
 * In a row of shardkv: skv_get it, give up if the token in it is higher than yours, else skv_cas
 * with yours in the value and the version that you have read.
 *
 * Ends with the command's exit code, 128 + N if signal N killed it, or one of those below. */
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

enum { EXIT_LOST = 123, EXIT_CLUSTER = 124, EXIT_USAGE = 125, EXIT_NO_COMMAND = 127 };

enum {
    LEASE_MS = 4000, /* the same for all who use a lock */
    RENEW_MS = LEASE_MS / 4,
    STOP_MS = LEASE_MS * 3 / 4, /* the rest is for killing, and for clocks that run unequally */
    LOOK_MS = 100,
    ANSWER_MS = 10000, /* a cluster that says nothing for so long is taken for dead */
};

struct lock {
    struct skv_client *client;
    char key[256];
    char owner[128];
    uint64_t version; /* that the row got when we last set it */
    int64_t since_ms; /* our clock before we did */
};

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* What is left of the time in which our command may run. */
static uint32_t left_ms(const struct lock *lock)
{
    int64_t left = lock->since_ms + STOP_MS - now_ms();
    return left > 0 ? (uint32_t)left : 0;
}

static bool is_ours(const struct lock *lock, const struct skv_result *row)
{
    return row->value_size == strlen(lock->owner) &&
           memcmp(row->value, lock->owner, row->value_size) == 0;
}

/* Only an answer that says so makes the row ours, or ours for longer. */
static struct skv_result set_row(struct lock *lock, uint64_t expected, const char *value,
                                 uint32_t timeout_ms)
{
    int64_t before_ms = now_ms();
    struct skv_result result;
    skv_cas(lock->client, lock->key, strlen(lock->key), expected, value, strlen(value), timeout_ms,
            &result);
    if (result.outcome == SKV_DONE) {
        lock->version = result.version;
        lock->since_ms = before_ms;
    }
    return result;
}

static void take(struct lock *lock)
{
    uint64_t seen = 0;
    int64_t seen_ms = now_ms();
    for (;; usleep(LOOK_MS * 1000)) {
        struct skv_result row;
        skv_get(lock->client, lock->key, strlen(lock->key), ANSWER_MS, &row);
        if (row.outcome != SKV_DONE) {
            errx(EXIT_CLUSTER, "cannot read %s: %s", lock->key, skv_code_text(row.code));
        }
        if (row.version != seen) {
            seen = row.version;
            seen_ms = now_ms();
        }
        /* It can be ours already: when the answer to an earlier attempt was lost. */
        bool is_free = row.value_size == 0 || is_ours(lock, &row);
        skv_result_free(&row);
        if (!is_free && now_ms() - seen_ms < LEASE_MS) {
            continue;
        }
        struct skv_result taken = set_row(lock, seen, lock->owner, RENEW_MS);
        if (taken.outcome == SKV_DONE) {
            return;
        }
        if (taken.code != SKV_VERSION_MISMATCH) { /* that is: somebody was faster */
            warnx("cannot acquire %s yet: %s", lock->key, skv_code_text(taken.code));
        }
    }
}

/* False: somebody else has the lock. True: we have it for longer, or may try again while time is
 * left. */
static bool renew(struct lock *lock)
{
    if (set_row(lock, lock->version, lock->owner, left_ms(lock)).code != SKV_VERSION_MISMATCH) {
        return true;
    }
    /* That version may be our own doing: a renewal whose answer was lost. */
    struct skv_result row;
    skv_get(lock->client, lock->key, strlen(lock->key), left_ms(lock), &row);
    bool is_lost = row.outcome == SKV_DONE && !is_ours(lock, &row);
    if (row.outcome == SKV_DONE && !is_lost) {
        lock->version = row.version;
    }
    skv_result_free(&row);
    return !is_lost;
}

/* In a process group of its own, so that all of it can be killed. */
static pid_t start(char **command, const sigset_t *mask)
{
    pid_t parent = getpid();
    pid_t child = fork();
    if (child < 0) {
        err(EXIT_NO_COMMAND, "cannot start a process");
    }
    if (child == 0) {
        setpgid(0, 0);
        prctl(PR_SET_PDEATHSIG, SIGKILL); /* without us nobody would renew */
        sigprocmask(SIG_SETMASK, mask, NULL);
        if (getppid() == parent) {
            execvp(command[0], command);
            warn("cannot run %s", command[0]);
        }
        _exit(EXIT_NO_COMMAND);
    }
    setpgid(child, child); /* whoever of the two is first */
    return child;
}

/* Returns the exit code. `signals` are blocked, and waited for here. */
static int run(struct lock *lock, char **command, const sigset_t *signals, const sigset_t *mask)
{
    pid_t child = start(command, mask);
    int status;
    while (waitpid(child, &status, WNOHANG) == 0) {
        bool is_due = now_ms() - lock->since_ms >= RENEW_MS;
        if (left_ms(lock) == 0 || (is_due && !renew(lock))) {
            kill(-child, SIGKILL);
            waitpid(child, &status, 0);
            errx(EXIT_LOST, "%s could not be renewed in time, so %s was killed", lock->key,
                 command[0]);
        }
        int signal = sigtimedwait(signals, NULL, &(struct timespec){.tv_nsec = LOOK_MS * 1000000});
        if (signal > 0 && signal != SIGCHLD) {
            kill(-child, signal); /* the command decides what becomes of it */
        }
    }
    return WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status);
}

int main(int count, char **arguments)
{
    struct lock lock = {0};
    if (count < 3 || arguments[1][0] == '\0' || strlen(arguments[1]) > 200) {
        errx(EXIT_USAGE, "usage: lock NAME COMMAND...   (NAME has 1 to 200 bytes)");
    }
    snprintf(lock.key, sizeof(lock.key), "lock:%s", arguments[1]);
    char host[65] = "";
    unsigned long long random;
    gethostname(host, sizeof(host) - 1);
    if (getentropy(&random, sizeof(random)) != 0) {
        err(EXIT_USAGE, "cannot generate a random number");
    }
    snprintf(lock.owner, sizeof(lock.owner), "%s %ld %016llx", host, (long)getpid(), random);
    static char token[64] = "LOCK_TOKEN="; /* in the environment before there are other threads */
    putenv(token);

    /* The library's threads inherit what is blocked, so that signals come to this thread alone. */
    sigset_t signals, mask;
    sigemptyset(&signals);
    for (size_t i = 0; i < 4; i++) {
        sigaddset(&signals, (int[]){SIGCHLD, SIGHUP, SIGINT, SIGTERM}[i]);
    }
    signal(SIGCHLD, SIG_DFL);
    sigprocmask(SIG_BLOCK, &signals, &mask);
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(&(struct skv_options){0}, &lock.client, why, sizeof(why)) != SKV_OK) {
        errx(EXIT_CLUSTER, "%s", why);
    }
    pthread_sigmask(SIG_SETMASK, &mask, NULL); /* while it waits, a signal just ends it */
    take(&lock);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);

    size_t name = strlen(token);
    snprintf(token + name, sizeof(token) - name, "%llu", (unsigned long long)lock.version);
    int code = run(&lock, arguments + 2, &signals, &mask);
    set_row(&lock, lock.version, "",
            RENEW_MS); /* if that fails, the next one waits for the lease */
    skv_close(lock.client);
    return code;
}
