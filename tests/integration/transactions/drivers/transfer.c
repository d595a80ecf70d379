/* transfer PREFIX WORKERS: moves money between four accounts until stdin closes. */
#include <shardkv_tx.h>

#include <err.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum { WORKERS_MAX = 64, KEY_BYTES = 256, INSUFFICIENT_FUNDS = -1 };

static struct skv_client *client;
static char accounts[KEY_BYTES];
static char counter[KEY_BYTES];
static atomic_bool stops;

struct order {
    unsigned round;
    char source[2 * KEY_BYTES];
    char target[2 * KEY_BYTES];
};

static long number_of(const void *value, size_t size)
{
    char text[32];
    (void)snprintf(text, sizeof(text), "%.*s", (int)size, (const char *)value);
    return strtol(text, NULL, 10);
}

static int audit(struct skv_tx *tx)
{
    const struct skv_scan_options options = {
        .size = sizeof(options), .prefix = accounts, .prefix_size = strlen(accounts)};
    size_t count = 0;
    long total = 0;
    int code = skv_tx_scan(tx, &options, &count);
    for (size_t i = 0; i < count; i++) {
        total += number_of(skv_tx_row(tx, i)->value, skv_tx_row(tx, i)->value_size);
    }
    if (code == SKV_OK && total != 1000) {
        errx(1, "the balances total %ld", total);
    }
    return code;
}

static int transfer(struct skv_tx *tx, void *context)
{
    const struct order *order = context;
    struct skv_result row;
    int code = order->round % 10 == 0 ? audit(tx) : SKV_OK;
    code = code != SKV_OK ? code : skv_tx_get(tx, order->source, strlen(order->source), &row);
    if (code != SKV_OK) {
        return code;
    }
    long balance = number_of(row.value, row.value_size);
    skv_result_free(&row);
    if (balance == 0) {
        return INSUFFICIENT_FUNDS;
    }
    char text[32];
    (void)snprintf(text, sizeof(text), "%ld", balance - 1);
    (void)skv_tx_put(tx, order->source, strlen(order->source), text, strlen(text));
    (void)skv_tx_incr(tx, order->target, strlen(order->target), 1);
    return skv_tx_incr(tx, counter, strlen(counter), 1);
}

static void *work(void *context)
{
    for (struct order order = {0}; !stops; order.round++) {
        unsigned char choice = 0;
        if (getrandom(&choice, 1, 0) != 1) {
            err(1, "getrandom");
        }
        (void)snprintf(order.source, sizeof(order.source), "%s%d", accounts, choice % 4);
        (void)snprintf(order.target, sizeof(order.target), "%s%d", accounts,
                       (choice + 1 + choice % 3) % 4);
        int code = skv_transact(client, transfer, &order, 60000, &(struct skv_result){0});
        if (code == SKV_OK) {
            (void)puts("committed");
        } else if (code != INSUFFICIENT_FUNDS) {
            errx(1, "%s", skv_code_text(code));
        }
    }
    return context;
}

int main(int argc, char **argv)
{
    long count = argc == 3 ? strtol(argv[2], NULL, 10) : 0;
    char why[SKV_ERROR_TEXT_BYTES] = "usage: transfer PREFIX WORKERS";
    if (count < 1 || count > WORKERS_MAX ||
        skv_open(&(struct skv_options){0}, &client, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    (void)snprintf(accounts, sizeof(accounts), "%saccount:", argv[1]);
    (void)snprintf(counter, sizeof(counter), "%scount", argv[1]);
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    (void)puts("ready");
    pthread_t workers[WORKERS_MAX];
    for (long i = 0; i < count; i++) {
        if (pthread_create(&workers[i], NULL, work, NULL) != 0) {
            errx(1, "cannot start a thread");
        }
    }
    while (getchar() != EOF) {
    }
    stops = 1;
    for (long i = 0; i < count; i++) {
        pthread_join(workers[i], NULL);
    }
    skv_close(client);
    return 0;
}
