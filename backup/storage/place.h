/* Where backups lie: a folder of this machine (place_folder.c), or a prefix in a bucket of an S3 server
 * (place_bucket.c). All else of this room reads and writes through this.
 *
 * Names are relative to the place: "manifest", or "20261219T140500Z-1a2b3c4d/manifest", with one folder at most.
 * One thread a place, with its sources and sinks. A call that fails leaves the reason, for people, in place->why. */
#ifndef CLIENT_CTL_BACKUP_PLACE_H
#define CLIENT_CTL_BACKUP_PLACE_H

#include "base/bytes.h"
#include "backup/backup.h"
#include <stdbool.h>

/* Why a read failed. A source must not be read again after a failure. */
enum place_fault {
    PLACE_FAULT_OTHER,     /* an I/O error, or a newer format */
    PLACE_FAULT_KEY,       /* the key is missing or wrong, or the file is not encrypted */
    PLACE_FAULT_CORRUPT,   /* an encrypted file fails authentication */
    PLACE_FAULT_TRUNCATED, /* an encrypted file ends within its header or a chunk */
    PLACE_FAULT_UNCLOSED,  /* it ends between chunks, as it does while it is being written */
};

struct place {
    bool encrypted;
    const struct place_ops *ops;
    char *path; /* as it was given */
    char why[BACKUP_WHY_BYTES];
    enum place_fault fault;
    bool absent; /* the last call failed since there is no such thing */
    bool shared; /* nobody can be kept out: another backup may be under way */
    struct fence *fence; /* as in place_address */
    uint32_t read_ahead_bytes; /* the most that a source buffers */
};

struct place_source { /* a file that is read from its beginning */
    struct place *place;
    uint64_t size; /* of its content when it was opened; an upper bound if encrypted and synced */
};
struct place_sink { /* a file that is written */
    struct place *place;
};

/* Sorted; a folder's name ends in '/'. */
struct place_names {
    size_t count;
    char **items;
};

struct place_ops {
    /* Before anything is written: makes the place if there is none, and keeps other writers out until it is closed, or
     * sets place->shared. */
    bool (*claim)(struct place *place);
    /* What is in `folder`, or with "" in the place itself. Replaces *out. */
    bool (*list)(struct place *place, const char *folder, struct place_names *out);
    bool (*make_folder)(struct place *place, const char *folder);
    /* A file, or a folder without anything in it. What is not there is removed. The caller decides what to remove,
     * and then calls fence_advance. */
    bool (*remove)(struct place *place, const char *name);

    struct place_source *(*read_open)(struct place *place, const char *name); /* gives; NULL: why */
    /* Fewer than `size` bytes only at the end; below 0: why. */
    int64_t (*read)(struct place_source *source, void *out, size_t size);
    void (*read_close)(struct place_source *source); /* takes */

    /* Begins a new file under the name. One that is there is not changed but replaced, as it may have another name. */
    struct place_sink *(*write_open)(struct place *place, const char *name); /* gives; NULL: why */
    bool (*write)(struct place_sink *sink, struct bytes bytes);
    /* True: all that was written so far outlasts a loss of power, and the file goes on. NULL: no file of such a place
     * is there before it was closed. */
    bool (*sync)(struct place_sink *sink);
    /* takes. `complete`: true only when all of it will outlast a loss of power. Otherwise what is left there is no
     * matter, as it is removed. */
    bool (*write_close)(struct place_sink *sink, bool complete);
    /* takes. The same of a complete file, which outlasts a loss of power only with what is sealed later: so the disk is
     * not waited for here. NULL: nothing would be gained. */
    bool (*write_leave)(struct place_sink *sink);
    /* The last file of a backup: after all that was written, and either all of it or nothing. False also when a file that
     * was left to it did not get to the disk. */
    bool (*seal)(struct place *place, const char *name, struct bytes bytes);
    /* Replaces the fence's token if it is `from`, or in any case if `from` is NULL. */
    bool (*swap_token)(struct place *place, const char *from, const char *to);

    void (*close)(struct place *place); /* takes */
};

struct place_address {
    const char *path;     /* a folder, or "s3://bucket/prefix" */
    const char *endpoint; /* of the bucket's server; NULL: s3_access.h says where to look */
    const char *key_file; /* encrypts all files (backup_key.h); NULL: they are not encrypted */
    /* Of the runner of scheduled backups (fence.h), else NULL. It replaces locks, so the place is always `shared`. */
    struct fence *fence;
};
/* gives; NULL: there is no such place, or it cannot be read: `why` says so. `make`: it is for a new backup, and need
 * not be there yet. */
struct place *place_open(const struct place_address *address, bool make, char *why,
                         size_t why_size);
void place_close(struct place *place); /* takes; NULL is fine */

/* Appends the whole file; one of more than bytes_max is refused. */
bool place_read_all(struct place *place, const char *name, size_t bytes_max, struct buf *out);
/* "folder/name", or with an empty folder the name. */
void place_name(const char *folder, const char *name, char out[BACKUP_PATH_BYTES_MAX]);
void place_names_deinit(struct place_names *names); /* also of zeroed ones */
bool place_names_contain(const struct place_names *names, const char *name);
/* For those who write a kind of place: appends a copy; sorts when all are there, and drops duplicates. */
void place_names_add(struct place_names *names, const char *name, bool folder);
void place_names_sort(struct place_names *names);
/* For them, too: false, with why. */
bool place_fail(struct place *place, const char *format, ...) __attribute__((format(printf, 2, 3)));

struct place *place_folder_open(const char *path, bool make, char *why, size_t why_size);
struct place *place_bucket_open(const struct place_address *address, char *why, size_t why_size);
/* takes `inner`, also on failure. */
struct place *place_cipher_open(struct place *inner, const char *key_file, char *why,
                                size_t why_size);

#endif
