/* A channel space is a set of rows for messages (message.h) and subscriber counts (directory.h).
 * A user's permissions select its space, so the cluster itself keeps applications apart.
 *
 *             messages                 directory
 *   shared    PREFIX "{channels}:"     PREFIX "{channels}#"
 *   private   PREFIX "{channels}@ID:"  PREFIX "{channels}@ID#"
 *
 * A user who may read its private directory, but not the shared one, uses the private one. It then
 * also uses its private messages, if it may read them. */
#ifndef REDIS_PUBSUB_SPACE_H
#define REDIS_PUBSUB_SPACE_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/pubsub/topic.h"

enum { SPACE_ID_DIGITS = 16 };

/* It is never freed. */
struct channel_space {
    struct buf messages; /* these three are prefixes of keys */
    struct buf directory;
    struct buf own_directory;  /* this gateway's part of it */
    struct topic_table *local; /* tallies of this gateway's subscribers to those messages */
};

/* May suspend or fail the run. A command calls it before it uses channel_space_of. */
void channel_space_select(struct call *call);
const struct channel_space *channel_space_of(const struct store *store);
/* The user's permissions may have changed, so its next command selects the space again. */
void channel_space_note_denial(const struct store *store);
/* The distinct topics of this gateway's subscribers, in all spaces. */
size_t channel_spaces_topic_count(enum topic_kind kind);

#endif
