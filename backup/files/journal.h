/* The journal of a place as a whole (journal_file.h): which files there are, and all changes of a chain in their order,
 * wherever one file ends and the next begins. One thread. */
#ifndef CLIENT_CTL_BACKUP_JOURNAL_H
#define CLIENT_CTL_BACKUP_JOURNAL_H

#include "backup/files/catalog.h"
#include "backup/files/journal_file.h"

/* Files of one chain stand together, in their order; of chains the one first that was begun first. */
struct journal {
    struct place *place;
    size_t count;
    char **names; /* with the folder's */
};

/* Replaces *out. A place without a journal has no files. False: place->why. In any case journal_deinit. */
bool journal_list(struct place *place, struct journal *out);
void journal_deinit(struct journal *journal); /* also of a zeroed one */
bool journal_is_file_name(const char *name);  /* without the folder's */
/* The number of the file: a new one takes a greater one than all. */
uint64_t journal_number(const char *name);
/* The first number for a follower that takes over after file `last`. It leaves space for files that its predecessors
 * still have in flight. After such a jump, a walk accepts a file that repeats changes, and skips them. */
uint64_t journal_takeover_number(uint64_t last, uint64_t epoch);
/* Locks may not keep a schedule's runner and an operator's follower apart, so neither continues the other's chain. The
 * chain's ID shows which of them writes it. */
uint64_t journal_new_chain(bool is_scheduled);
bool journal_is_scheduled(uint64_t chain);
bool journal_same_chain(const struct journal *journal, size_t one, size_t other);
/* Behind the last file of the chain that file `first` belongs to. */
size_t journal_chain_end(const struct journal *journal, size_t first);

/* Goes through the changes of a chain, and ends where one is missing. */
struct journal_walk {
    const struct journal *journal;
    size_t at;  /* the file that is read; at the end, the one that cannot be joined */
    size_t end; /* of the chain */
    struct journal_reader reader;
    struct journal_head now; /* as a head that was written here would be */
    uint64_t *repeats; /* [SHARD_COUNT_MAX], change numbers to skip after a takeover; or NULL */
    uint64_t repeat_count;   /* their sum */
    enum journal_fault fault; /* the kind of `why` */
    char why
        [BACKUP_WHY_BYTES +
         BACKUP_PATH_BYTES_MAX]; /* what was wrong at the end, with the file's name; "": nothing */
};

/* From the first file on that has a head, between `first` and `end`. False: none has, walk->why. In any case
 * journal_walk_close. */
bool journal_walk_open(struct journal_walk *walk, const struct journal *journal, size_t first,
                       size_t end);
/* False: that was all, or the next change is not there: then walk->at is below walk->end. `item` is good until the next
 * call. */
bool journal_walk_next(struct journal_walk *walk, struct journal_item *item);
void journal_walk_close(struct journal_walk *walk);

/* Where a chain of the journal can be used: rows are known for each moment from the end of `first` on until `to_ms`. */
struct journal_span {
    size_t begin, end;        /* its files */
    struct journal_head head; /* of its first file */
    /* the oldest backup that its changes continue; NULL: there is none */
    const struct catalog_entry *first;
    uint64_t to_ms;
};
struct journal_spans {
    size_t count;
    struct journal_span *items; /* oldest first */
};
/* Of those chains whose first file has a head. A gap within one is only found by who walks through it. */
void journal_spans_find(const struct journal *journal, const struct catalog *catalog,
                        struct journal_spans *out);
void journal_spans_deinit(struct journal_spans *spans);
/* Whether their change numbers can be compared. */
bool journal_same_cluster(const struct journal_head *head, const struct manifest *manifest);
/* Whether the chain has all changes since the backup; up to its end, if it is older than that. */
bool journal_continues(const struct journal_head *head, const struct manifest *manifest);
/* The last file, from `begin` on, that has all changes since the backup in it or behind it. That includes changes of
 * the policy (saved_policy.h), which have no numbers, so the file must also have begun before the backup. */
size_t journal_find_start(const struct journal *journal, size_t begin, size_t end,
                          const struct manifest *manifest);
/* The last file, from `begin` on, that no point after `at_ms` precedes. */
size_t journal_find_time(const struct journal *journal, size_t begin, size_t end, uint64_t at_ms);

#endif
