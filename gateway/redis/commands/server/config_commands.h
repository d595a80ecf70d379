/* The parameters of CONFIG SET that have an effect. */
#ifndef REDIS_COMMANDS_SERVER_CONFIG_COMMANDS_H
#define REDIS_COMMANDS_SERVER_CONFIG_COMMANDS_H

#include <stdint.h>

int64_t config_stream_node_max_entries(void); /* not validated */
int64_t config_hll_sparse_max_bytes(void);

#endif
