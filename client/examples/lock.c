/* Leader election with a fenced write: the leader stores each line of its input in the key NAME.
 *
 *     cc lock.c -o lock $(pkg-config --cflags --libs shardkv)
 *     SHARDKV_CONTROLLERS=127.0.0.1:7001 ./lock NAME
 *
 * Start several. One leads, and another takes over when it exits, crashes or pauses. To run a
 * command under a lock, use `shardctl lock NAME -- COMMAND`. */
#include <err.h>
#include <shardkv.h>
#include <stdio.h>
#include <string.h>

enum { EXIT_LOST = 123, EXIT_CLUSTER = 124, EXIT_USAGE = 125, TTL_MS = 4000, TIMEOUT_MS = 10000 };

/* The guard makes the servers reject the write of a former leader. */
static int store(struct skv_client *client, struct skv_lock *lock, const char *key,
                 const char *line)
{
    const struct skv_step steps[] = {
        *skv_lock_guard(lock),
        {SKV_THEN_PUT, key, strlen(key), line, strcspn(line, "\n"), 0},
    };
    struct skv_result result;
    return skv_txn(client, steps, 2, sizeof(steps[0]), TIMEOUT_MS, &result);
}

int main(int count, char **arguments)
{
    if (count != 2 || arguments[1][0] == '\0') {
        errx(EXIT_USAGE, "usage: lock NAME");
    }
    const char *name = arguments[1];
    const struct skv_lock_options options = {
        .size = sizeof(options), .name = name, .name_size = strlen(name), .ttl_ms = TTL_MS};
    struct skv_client *client;
    struct skv_lock *lock;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(&(struct skv_options){0}, &client, why, sizeof(why)) != SKV_OK ||
        skv_campaign(client, &options, &lock, why, sizeof(why)) != SKV_OK) {
        errx(EXIT_CLUSTER, "%s", why);
    }
    warnx("leading with fencing token %llu", (unsigned long long)skv_lock_token(lock));

    int code = SKV_OK;
    char line[1024];
    while (code == SKV_OK && fgets(line, sizeof(line), stdin) != NULL) {
        code = store(client, lock, name, line);
    }
    skv_resign(lock);
    skv_close(client);
    if (code == SKV_VERSION_MISMATCH) {
        errx(EXIT_LOST, "no longer the leader of %s", name);
    }
    if (code != SKV_OK) {
        errx(EXIT_CLUSTER, "the write was not confirmed: %s", skv_code_text(code));
    }
    return 0;
}
