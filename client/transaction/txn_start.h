/* Starts a transaction again after the shard map has changed. Any thread; it does not block. */
#ifndef CLIENT_TRANSACTION_TXN_START_H
#define CLIENT_TRANSACTION_TXN_START_H

#include "client/transaction/overdraft.h"

/* False: the result does not call for that. Otherwise this calls `done`, now or later. */
bool client__txn_restart(const struct ended_txn *txn, struct bytes packed);

#endif
