/* Goes once through the rows of a backup, and has the cluster do something with each: many at a time, in no order, as a
 * backup has no key twice. Thread: one calls; the library's threads count. */
#ifndef CLIENT_CTL_BACKUP_PASS_H
#define CLIENT_CTL_BACKUP_PASS_H

#include "backup/legacy/intents.h"
#include "backup/restore/expiries.h"
#include "backup/write/rate.h"
#include "shardctl/ctl.h"

enum pass_kind {
    PASS_COMPARE = 1, /* look whether the cluster has the row */
    PASS_ADD,         /* put it where its key is absent; one that expires also where it differs */
    PASS_OVERWRITE,   /* put it where its key is absent, or has another value or TTL */
    /* COMPARE after ADD or OVERWRITE. A row may be absent if its TTL can have run out since then. A
     * Redis gateway deletes pages that arrive before their head, so an absent page is written again
     * and then read again. */
    PASS_READ_BACK,
};

enum { PASS_KEY_SHOWN_MAX = 80 };

struct pass_counts {
    uint64_t rows;          /* of the backup, with the prefix */
    uint64_t sum;           /* of these: row_sum of each, with version 1 if it expires, else 0 */
    uint64_t done;          /* COMPARE: the cluster has the same; else: they were put */
    uint64_t absent, other; /* COMPARE */
    uint64_t rewritten;     /* READ_BACK: pages that were written again */
    uint64_t other_ttl;     /* COMPARE: the value is equal, but the TTL is not */
    uint64_t added_ttl;     /* of those, the rows that have no TTL in the backup */
    uint64_t there;         /* ADD, OVERWRITE: nothing had to be written */
    /* ADD, OVERWRITE: all went as tables, were read back, and are known to be there still */
    bool confirmed;
    char other_key[PASS_KEY_SHOWN_MAX]; /* one of those with another value, for people */
    char absent_key[PASS_KEY_SHOWN_MAX];
    char other_ttl_key[PASS_KEY_SHOWN_MAX];
};

struct pass {
    struct ctl *ctl;
    struct skv_client *client;
    const struct catalog *catalog;
    const struct catalog_entry *backup;
    const struct past *past;     /* its rows as they were at that moment; NULL: as it has them */
    struct bytes prefix;         /* only keys that begin with it */
    const struct config *config; /* the cluster's */
    uint32_t chain;              /* files of one shard of the backup, at most */
    struct rate rate;
    bool was_empty;    /* the cluster had no key with the prefix */
    bool same_cluster; /* the cluster is the one that was backed up */
    uint64_t point_ms; /* the Unix time from which the rows' TTLs count */
    uint64_t start_ns; /* of the restore */
    struct etcd_restore *etcd; /* takes the rows of etcd keyspaces, which a pass skips */
    struct intents *intents;
    struct expiries *expiries; /* ADD and OVERWRITE fill it for READ_BACK */
    const char *what;  /* for the progress: "rows compared" */
    enum pass_kind kind;
};

/* CTL_DONE when each row was done or counted as one of the others, or an exit code, said already: then the backup
 * cannot be read, or the cluster did not answer. */
int pass_run(const struct pass *pass, struct pass_counts *out);

/* Goes through the cluster's rows with the prefix instead, which costs a part of what a get for each does. *same: they
 * are those that `of` counted, and no others. `kind` is not looked at. */
int pass_scan(const struct pass *pass, const struct pass_counts *of, bool *same);

/* Whether the cluster has a key with `prefix`. Returns an exit code. */
int pass_find_key(const struct pass *pass, struct bytes prefix, bool *found);
/* Sets pass->was_empty. The few rows of idle etcd gateways do not count. */
int pass_check_empty(struct pass *pass);
uint32_t pass_timeout_ms(const struct pass *pass);
/* Printable, and cut to fit. */
void pass_show_key(struct bytes key, char out[PASS_KEY_SHOWN_MAX]);

#endif
