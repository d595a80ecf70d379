/* See bank.h. Thread: one. */
#include "sim/cluster/bank.h"

#include "base/assert.h"
#include "sim/cluster/sometimes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TRANSFERS_MAX = 4096, PAUSE_MS_MAX = 200 };

static void account_key(const struct bank *bank, uint32_t number, char out[SIM_NAME_BYTES_MAX])
{
    (void)snprintf(out, SIM_NAME_BYTES_MAX, bank->across ? "bank%u" : "{bank}%u", number);
}
static const char *ledger_key(const struct bank *bank)
{
    return bank->across ? "bankledger" : "{bank}ledger";
}

static uint32_t money_in(const void *value, size_t size)
{
    char text[16] = "";
    SIM_CHECK_CMP(size, <, sizeof(text));
    memcpy(text, value, size);
    return (uint32_t)strtoul(text, NULL, 10);
}

static void transfer(struct teller *teller);

static void paused(void *context, void *payload)
{
    (void)payload;
    transfer(context);
}

static void pause_teller(struct teller *teller)
{
    sim_after(teller->bank->clerk.host, sim_between(1, PAUSE_MS_MAX) * SIM_MS, paused, NULL, teller,
              NULL);
}

/* ---- a transfer: two gets, and a transaction if both accounts are what they were ---- */

static void carried(void *context, const struct skv_result *result)
{
    struct teller *teller = context;
    bool refused = result->outcome == SKV_NOT_DONE;
    SIM_CHECK(refused || result->outcome == SKV_UNKNOWN || result->code == SKV_OK);
    teller->outcomes[teller->serial] = (uint8_t)result->outcome;
    sim_sometimes_add(S_TXN_DONE, result->outcome == SKV_DONE);
    sim_sometimes_add(S_TXN_ACROSS, teller->bank->across && result->outcome == SKV_DONE);
    sim_sometimes_add(S_TXN_REFUSED, result->code == SKV_VERSION_MISMATCH);
    sim_sometimes_add(S_TXN_UNKNOWN, result->outcome == SKV_UNKNOWN);
    pause_teller(teller);
}

static void carry(struct teller *teller)
{
    char keys[2][SIM_NAME_BYTES_MAX];
    char held[2][16];
    char line[64];
    account_key(teller->bank, teller->from, keys[0]);
    account_key(teller->bank, teller->to, keys[1]);
    (void)snprintf(held[0], sizeof(held[0]), "%u", teller->held[0] - teller->amount);
    (void)snprintf(held[1], sizeof(held[1]), "%u", teller->held[1] + teller->amount);
    (void)snprintf(line, sizeof(line), "%u %u %u %u %u;", teller->number, teller->serial,
                   teller->from, teller->to, teller->amount);
    struct skv_step steps[5] = {{.kind = SKV_THEN_APPEND,
                                 .key = ledger_key(teller->bank),
                                 .value = line,
                                 .value_size = strlen(line)}};
    for (int i = 0; i < 2; i++) {
        steps[1 + i] = (struct skv_step){
            .kind = SKV_IF_VERSION, .key = keys[i], .version = teller->versions[i]};
        steps[3 + i] = (struct skv_step){
            .kind = SKV_THEN_PUT, .key = keys[i], .value = held[i], .value_size = strlen(held[i])};
    }
    for (int i = 0; i < 5; i++) {
        steps[i].key_size = strlen(steps[i].key);
    }
    const struct clerk *clerk = &teller->bank->clerk;
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_txn_start(clerk->client, steps, 5, sizeof(steps[0]), clerk->timeout_ms, carried,
                             teller);
    sim_leave(former);
    SIM_CHECK_EQ(code, SKV_OK);
}

/* ---- an audit: accounts are read one by one, and a transaction says that they were so at one moment ---- */

static void audited(void *context, const struct skv_result *result)
{
    struct teller *teller = context;
    if (result->outcome == SKV_DONE && teller->sum != BANK_ACCOUNTS * BANK_MONEY) {
        SIM_FAIL("at one moment all accounts together held %u, and not %u", teller->sum,
                 BANK_ACCOUNTS * BANK_MONEY);
    }
    sim_sometimes_add(S_TXN_AUDITED, result->outcome == SKV_DONE);
    pause_teller(teller);
}

static void audit(struct teller *teller)
{
    char keys[BANK_ACCOUNTS][SIM_NAME_BYTES_MAX];
    struct skv_step steps[BANK_ACCOUNTS];
    for (uint32_t i = 0; i < BANK_ACCOUNTS; i++) {
        account_key(teller->bank, i, keys[i]);
        steps[i] = (struct skv_step){.kind = SKV_IF_VERSION,
                                     .key = keys[i],
                                     .key_size = strlen(keys[i]),
                                     .version = teller->seen[i]};
    }
    const struct clerk *clerk = &teller->bank->clerk;
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_txn_start(clerk->client, steps, BANK_ACCOUNTS, sizeof(steps[0]),
                             clerk->timeout_ms, audited, teller);
    sim_leave(former);
    SIM_CHECK_EQ(code, SKV_OK);
}

static void look(struct teller *teller, uint32_t account, clerk_done_fn done)
{
    char key[SIM_NAME_BYTES_MAX];
    account_key(teller->bank, account, key);
    clerk_start(&teller->bank->clerk, SKV_GET, key, "", 0, done, teller);
}

static bool take(struct teller *teller, int which, const struct skv_result *result)
{
    if (result->outcome != SKV_DONE) {
        pause_teller(teller);
        return false;
    }
    SIM_CHECK_EQ(result->code, SKV_OK); /* accounts are never closed */
    teller->held[which] = money_in(result->value, result->value_size);
    teller->versions[which] = result->version;
    return true;
}

static void account_seen(void *context, const struct skv_result *result)
{
    struct teller *teller = context;
    if (!take(teller, 0, result)) {
        return;
    }
    teller->sum += teller->held[0];
    teller->seen[teller->looked++] = teller->versions[0];
    if (teller->looked < BANK_ACCOUNTS) {
        look(teller, teller->looked, account_seen);
    } else {
        audit(teller);
    }
}

static void second_seen(void *context, const struct skv_result *result)
{
    struct teller *teller = context;
    if (take(teller, 1, result)) {
        teller->amount = (uint32_t)sim_between(0, teller->held[0]);
        teller->serial++;
        carry(teller);
    }
}

static void first_seen(void *context, const struct skv_result *result)
{
    struct teller *teller = context;
    if (take(teller, 0, result)) {
        look(teller, teller->to, second_seen);
    }
}

static void transfer(struct teller *teller)
{
    if (teller->bank->stopping || teller->serial == TRANSFERS_MAX - 1) {
        teller->ended = true;
        return;
    }
    if (sim_between(0, 3) == 0) {
        teller->looked = 0;
        teller->sum = 0;
        look(teller, 0, account_seen);
        return;
    }
    teller->from = (uint32_t)sim_between(0, BANK_ACCOUNTS - 1);
    teller->to = (teller->from + (uint32_t)sim_between(1, BANK_ACCOUNTS - 1)) % BANK_ACCOUNTS;
    look(teller, teller->from, first_seen);
}

/* ---- life ---- */

void bank_open(struct bank *bank, struct cluster *cluster, uint32_t timeout_ms, bool across)
{
    *bank = (struct bank){.across = across};
    clerk_open(&bank->clerk, cluster, NULL);
    for (uint32_t i = 0; i < BANK_ACCOUNTS; i++) {
        char key[SIM_NAME_BYTES_MAX];
        char money[16];
        account_key(bank, i, key);
        (void)snprintf(money, sizeof(money), "%u", BANK_MONEY);
        clerk_put(&bank->clerk, key, money);
    }
    bank->clerk.timeout_ms = timeout_ms;
    for (uint32_t i = 0; i < BANK_TELLERS; i++) {
        bank->tellers[i] =
            (struct teller){.bank = bank, .number = i, .outcomes = mem_calloc(TRANSFERS_MAX, 1)};
        transfer(&bank->tellers[i]);
    }
}

void bank_stop(struct bank *bank)
{
    bank->stopping = true;
}

static bool has_ended(void *context)
{
    const struct bank *bank = context;
    bool ended = true;
    for (uint32_t i = 0; i < BANK_TELLERS; i++) {
        ended = ended && bank->tellers[i].ended;
    }
    return ended;
}

/* Each line once, and as its teller was told; *money is what they come to. */
static void read_ledger(struct bank *bank, const char *text, uint32_t money[BANK_ACCOUNTS])
{
    uint8_t *written[BANK_TELLERS];
    for (uint32_t i = 0; i < BANK_TELLERS; i++) {
        written[i] = mem_calloc(TRANSFERS_MAX, 1);
    }
    unsigned teller = 0;
    unsigned serial = 0;
    unsigned from = 0;
    unsigned to = 0;
    unsigned amount = 0;
    int size = 0;
    while (sscanf(text, "%u %u %u %u %u;%n", &teller, &serial, &from, &to, &amount, &size) == 5) {
        SIM_CHECK(teller < BANK_TELLERS && serial < TRANSFERS_MAX);
        SIM_CHECK_EQ(written[teller][serial], 0);
        written[teller][serial] = 1;
        money[from] -= amount;
        money[to] += amount;
        text += size;
    }
    SIM_CHECK_EQ(*text, '\0');
    for (uint32_t i = 0; i < BANK_TELLERS; i++) {
        for (uint32_t k = 1; k <= bank->tellers[i].serial; k++) {
            enum skv_outcome outcome = (enum skv_outcome)bank->tellers[i].outcomes[k];
            if (outcome != SKV_UNKNOWN && written[i][k] != (outcome == SKV_DONE)) {
                SIM_FAIL("transfer %u of teller %u is %s the ledger, and was said to be %s", k, i,
                         written[i][k] ? "in" : "not in",
                         outcome == SKV_DONE ? "done" : "not done");
            }
        }
        free(written[i]);
    }
}

static void check(struct bank *bank)
{
    struct buf value = {0};
    uint32_t money[BANK_ACCOUNTS];
    for (uint32_t i = 0; i < BANK_ACCOUNTS; i++) {
        money[i] = BANK_MONEY;
    }
    bank->clerk.timeout_ms = CLERK_TIMEOUT_MS;
    clerk_get(&bank->clerk, ledger_key(bank), &value);
    buf_append(&value, "", 1);
    read_ledger(bank, (const char *)value.data, money);
    for (uint32_t i = 0; i < BANK_ACCOUNTS; i++) {
        char key[SIM_NAME_BYTES_MAX];
        char text[16];
        account_key(bank, i, key);
        (void)snprintf(text, sizeof(text), "%u", money[i]);
        clerk_check(&bank->clerk, key, text);
    }
    buf_deinit(&value);
}

void bank_close(struct bank *bank, uint64_t timeout_ns)
{
    bool ended = sim_run_until(timeout_ns, has_ended, bank);
    SIM_CHECK(ended);
    check(bank);
    clerk_close(&bank->clerk);
    for (uint32_t i = 0; i < BANK_TELLERS; i++) {
        free(bank->tellers[i].outcomes);
    }
}
