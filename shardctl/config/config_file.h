/* Saved configs as a file of JSON lines, which people can read:
 *
 *   {"shardkv_configs":1,"cluster":"1f3a...","foundation":"09c2...","shards":64,"configs":57}
 *   {"number":1,"owners":[1,1,...],"sources":[0,0,...],"groups":[{"id":1,"foundation":"77ab...",
 *    "departed":false,"members_index":1,"replicas":[{"id":1,"address":"a:7100"},...]},...]}
 *   ...                                     one line a config, by ascending number
 *   {"crc32c":"5d2e11f0"}                   of all bytes before this line
 *
 * In format 2, a config whose shard map differs from the previous line's has "map": its changes, in base64
 * (shard_map_encode). "shards" counts the hash shards.
 *
 * Numbers of 64 random bits are written as 16 hexadecimal digits, as not every reader of JSON keeps
 * them otherwise. */
#ifndef CLIENT_CTL_CONFIG_FILE_H
#define CLIENT_CTL_CONFIG_FILE_H

#include "proto/config.h"

struct config_file {
    uint64_t cluster_id; /* 0: not known */
    uint64_t foundation; /* of the controllers that gave them; 0: not known */
    struct config **configs;
    size_t config_count;
};

void config_file_deinit(struct config_file *file);
/* Appends the file's bytes. */
void config_file_encode(const struct config_file *file, struct buf *out);
/* ERR_INVALID: `why` says which line is wrong and how. gives *out. */
int config_file_decode(struct bytes bytes, struct config_file *out, char *why,
                       size_t why_size) MUST_USE;

#endif
