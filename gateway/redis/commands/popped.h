/* The elements that a blocking pop has removed, until its client has received them. If the client is
 * gone, they are put back, as a later push would do it. */
#ifndef REDIS_COMMANDS_POPPED_H
#define REDIS_COMMANDS_POPPED_H

#include "gateway/redis/commands/command.h"

struct popped;

/* Call it before a pop changes `object`. True: it is a blocking pop, whose elements must be put back if
 * the client does not receive them. The caller then passes each further argument of `command`, which
 * does that, to call_undo_argument. The key is its first argument. */
bool call_undo_with(struct call *call, const char *command, const struct object *object);
void call_undo_argument(struct call *call, struct bytes argument); /* copies it */
/* As call_undo_with, for a command that clients cannot send. The caller also passes the key. After a
 * repeated call, it adds arguments to the same command. */
bool call_undo_with_unlisted(struct call *call, const struct command *command);
/* Such a command replies with the worst result among its keys. */
enum undo_result {
    UNDO_DONE,
    UNDO_SKIPPED, /* later commands have superseded the pop, or its elements can be recovered */
    UNDO_LOST,
};
void call_reply_undone(struct call *call, enum undo_result result);

/* Moves *popped, if there is one, to the front of a list, so that the pops are undone in reverse order.
 * The functions below also take such a list. */
void popped_move(struct popped **list, struct popped **popped);
/* Takes it. The client has, or may have, received the reply. NULL is fine. */
void popped_discard(struct popped *popped);
/* Takes it. Puts the elements back in the background, and retries during an outage. */
void popped_put_back(struct popped *popped);
/* Suspends. Takes `list` and `doubt`, and puts the elements back if the commit was executed. */
void popped_settle(struct popped *list, struct store *store, struct tx_doubt *doubt);
/* The lists that are being settled or put back. A graceful shutdown waits for them. */
uint64_t popped_pending_count(void);

#endif
