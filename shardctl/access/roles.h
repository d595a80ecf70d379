/* The controllers' users, roles and quotas, for the commands that change and show them. Thread:
 * main. */
#ifndef CLIENT_CTL_ROLES_H
#define CLIENT_CTL_ROLES_H

#include "shardctl/ctl.h"
#include "cluster/policy/roles.h"

/* CTL_DONE, or said already. */
int ctl_change_roles(struct ctl *ctl, const struct roles_change *change);
/* Into inited ones; the same return. `uses`, which may be NULL: what is used of the quotas; then
 * *silent groups with shards are missing in it. */
int ctl_fetch_roles(struct ctl *ctl, struct roles *out, struct quota_uses *uses, uint32_t *silent);
/* The same for the part that roles_excerpt describes, whose size does not grow with the number of
 * users. Either name may be "". Controllers before 0.5.0 return all rules. */
int ctl_fetch_excerpt(struct ctl *ctl, const char *user, const char *role, struct roles *out);
/* These three return an exit code. `hash` is what token_make stores. A user needs neither a role
 * (NULL) nor a token (an empty hash). With a TTL of 0, the token never expires. */
int ctl_add_user(struct ctl *ctl, const char *user, const char *role, struct bytes hash,
                 uint64_t ttl_ns);
int ctl_set_token(struct ctl *ctl, const char *user, struct bytes hash, uint64_t ttl_ns);
/* After a change of the rules, waits until every server enforces it. If that fails, it only warns,
 * because the change is saved and a token may have been printed. */
void ctl_await_roles(const struct ctl *ctl);
/* "OK", or the same for programs. */
int ctl_say_done(const struct ctl *ctl);

/* Writes the full name (cluster/policy/user_names.h) of the user that `name` stands for. If there is
 * none, it is the name for a new user with `role`. With `is_used`, that gets a suffix in any case. */
int ctl_choose_user_name(const struct ctl *ctl, const struct roles *roles, const char *name,
                         const char *role, bool is_used, char out[ROLES_NAME_BYTES_MAX]);
/* Explains a new user's suffix, if it has one, on standard error. */
void ctl_explain_user_name(const char *given, const char *full);

#endif
