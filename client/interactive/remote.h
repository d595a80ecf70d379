/* For a server that runs an interactive transaction (client/shardkv_tx.h) for a remote caller.
 *
 * The server may fail during the commit. So the caller first gets a *ticket*, with which any server
 * can learn the outcome. These functions can return SKV_PENDING, like skv_tx_finish. */
#ifndef CLIENT_INTERACTIVE_REMOTE_H
#define CLIENT_INTERACTIVE_REMOTE_H

#include "base/limits/budget.h"
#include "client/shardkv_tx.h"

/* Charges the transaction's memory to budget_client_memory, with a function like charge_set. A refusal
 * fails it with SKV_BUSY, or with SKV_TOO_LARGE above three quarters of the budget.
 * Call this directly after skv_tx_open. */
typedef bool (*client_tx_charge_fn)(struct charge *charge, uint64_t bytes);
void client_tx_set_account(struct skv_tx *tx, uint64_t account, client_tx_charge_fn set_charge);

/* What to report if the timeout ends while the function runs: SKV_TIMEOUT, or why an attempt failed. */
int client_tx_timeout_code(const struct skv_tx *tx);

/* Does everything before the commit is sent, and returns SKV_OK. Only skv_tx_finish may follow, which
 * also reports any failure. *ticket is valid until then. If it is empty, nothing will be written. */
int client_tx_prepare(struct skv_tx *tx, struct bytes *ticket);

/* For a transaction that was just opened. SKV_OK: the ticket's commit was executed. SKV_RETRY: it
 * was not, and never will be. Anything else leaves the outcome unknown. SKV_RETRY is reliable only
 * within REQUEST_WINDOW_MS of the commit. */
int client_tx_resolve(struct skv_tx *tx, struct bytes ticket);

#endif
