/* Reads the pages from which a count builds the index (key_index.h). */
#ifndef SHARDKV_MACHINE_COUNT_KEY_PAGE_H
#define SHARDKV_MACHINE_COUNT_KEY_PAGE_H

#include "shardkv/machine/count/key_index.h"
#include "shardkv/machine/kv_machine.h"

/* Reads a planned page, and adds it to the index. Enter the gate, but do not hold the apply lock. An
 * error is the store's. */
int key_page_build(struct kv_machine *machine, const struct key_counting *counting,
                   struct bytes prefix, struct key_index_page *page) MUST_USE;

#endif
