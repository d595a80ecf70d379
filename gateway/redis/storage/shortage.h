/* A transaction that a full quota or disk has refused runs again. That run deletes the pages that
 * it replaces in its own commit, so a removal does not increase the stored bytes. Unless it adds
 * data, it also requests the cluster's overdraft, because commands such as EXPIRE store a little. */
#ifndef REDIS_STORAGE_SHORTAGE_H
#define REDIS_STORAGE_SHORTAGE_H

#include "gateway/redis/storage/tx.h"

struct shortage {
    bool adds_data; /* the run has a command that Redis refuses at maxmemory */
    bool in_script;
    bool script_has_written;
};

/* NULL unless the cluster has refused an earlier run for lack of space. */
struct shortage *tx_shortage(struct tx *tx);

#endif
