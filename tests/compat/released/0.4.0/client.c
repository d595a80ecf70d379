/* An application written for version 0.4.0. It uses the interactive transactions that this version
 * added. SHARDKV_CONTROLLERS and SHARDKV_CLUSTER identify the cluster. */
#include "shardkv_tx.h"

#include <stdio.h>

enum { TIMEOUT_MS = 60000 };

static int count_and_pay(struct skv_tx *tx, void *row_count)
{
    const struct skv_scan_options accounts = {
        .size = sizeof(accounts), .prefix = "v4/", .prefix_size = 3};
    int code = skv_tx_scan(tx, &accounts, row_count);
    code = code != SKV_OK ? code : skv_tx_incr(tx, "v4/payer", 8, -7);
    return code != SKV_OK ? code : skv_tx_incr(tx, "v4/payee", 8, 7);
}

int main(void)
{
    char why[SKV_ERROR_TEXT_BYTES] = "";
    struct skv_client *client = NULL;
    struct skv_result result;
    size_t row_count = 0;
    if (skv_open(NULL, &client, why, sizeof(why)) != SKV_OK) {
        puts(why);
        return 1;
    }
    int works = skv_incr(client, "v4/payer", 8, 10, NULL, TIMEOUT_MS, &result) == SKV_OK &&
                skv_transact(client, count_and_pay, &row_count, TIMEOUT_MS, &result) == SKV_OK &&
                row_count == 1 &&
                skv_incr(client, "v4/payer", 8, 0, NULL, TIMEOUT_MS, &result) == SKV_OK &&
                skv_result_counter(&result) == 3;
    skv_close(client);
    puts(works ? "works" : "fails");
    return !works;
}
