/* A bank: tellers carry money between accounts, each time in a transaction that builds on what the accounts held, and
 * adds a line to a ledger. Whatever happens meanwhile, the accounts hold what the ledger says, each line is there as
 * the teller was told, and all accounts together hold the same at every moment. */
#ifndef TESTS_SIM_BANK_H
#define TESTS_SIM_BANK_H

#include "sim/cluster/clerk.h"

enum { BANK_TELLERS = 2, BANK_ACCOUNTS = 4, BANK_MONEY = 100 /* in each account, at first */ };

struct bank;
struct teller {
    struct bank *bank;
    uint32_t number;
    uint32_t serial; /* of the transfer under way, or the last */
    uint32_t from, to, amount;
    uint32_t held[2]; /* by `from` and `to`, as of these versions */
    uint64_t versions[2];
    uint32_t looked; /* of an audit: how many accounts were read, */
    uint32_t sum;    /* what they held, and as of which versions */
    uint64_t seen[BANK_ACCOUNTS];
    bool ended;
    uint8_t *outcomes; /* [serial]: enum skv_outcome */
};
struct bank {
    struct clerk clerk;
    struct teller tellers[BANK_TELLERS];
    bool stopping;
    bool across; /* accounts and ledger lie in different shards */
};

/* Opens the accounts, and begins. An operation may end without success: its time is short. */
void bank_open(struct bank *bank, struct cluster *cluster, uint32_t timeout_ms, bool across);
void bank_stop(struct bank *bank); /* each teller after the transfer under way */
/* Waits for that, looks at every account and line, and ends the clients. */
void bank_close(struct bank *bank, uint64_t timeout_ns);

#endif
