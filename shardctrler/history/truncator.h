/* On the leader: collects the groups' reports, and proposes truncations. Thread-safe. */
#ifndef SHARDCTRLER_HISTORY_TRUNCATOR_H
#define SHARDCTRLER_HISTORY_TRUNCATOR_H

#include "shardctrler/config_machine.h"
#include "shardctrler/history.h"

struct node;
struct truncator;

struct truncator *truncator_create(struct config_machine *machine); /* gives */
void truncator_destroy(struct truncator *truncator);
void truncator_report(struct truncator *truncator, const struct history_report *report);
/* Proposes a truncation if it would change the history, at most once a second. */
void truncator_poll(struct truncator *truncator, struct node *node);
/* Makes the history unlimited for the next command. */
void truncator_lift_limit(struct node *node);
/* The text for ERR_NOT_FOUND from config_machine_get. */
void truncator_explain(struct config_machine *machine, uint64_t number, char why[TEXT_BYTES_MAX]);

#endif
