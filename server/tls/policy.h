/* Decides whether a server accepts plaintext after a restart with TLS but without --tls-mode.
 * It does no I/O and reads no clock.
 *
 *   UNDECIDED --a server answers only in plaintext--> OPTIONAL
 *   UNDECIDED, OPTIONAL --all servers answer over TLS, or a timeout--> REQUIRED, which is final */
#ifndef SERVER_TLS_POLICY_H
#define SERVER_TLS_POLICY_H

#include <stdint.h>

enum tls_state {
    TLS_STATE_UNDECIDED, /* plaintext is refused for now */
    TLS_STATE_OPTIONAL,
    TLS_STATE_REQUIRED,
};

/* The result of probing the other servers once. */
enum tls_survey {
    TLS_SURVEY_PLAINTEXT,  /* at least one answers only in plaintext */
    TLS_SURVEY_ALL_TLS,    /* all are known, and answer over TLS */
    TLS_SURVEY_INCOMPLETE, /* neither */
};

enum {
    /* How long a state lasts without a sign of a plaintext server. A server that never comes back
     * must not keep plaintext enabled on the others. */
    TLS_UNDECIDED_TIMEOUT_S = 60,
    TLS_OPTIONAL_TIMEOUT_S = 600,
    /* Consecutive surveys. The first may rest on a shard map that the server is still updating. */
    TLS_ALL_TLS_SURVEYS = 2,
};

struct tls_policy {
    enum tls_state state;
    uint64_t plaintext_seen_ns; /* initially the start time */
    uint32_t all_tls_count;
};

void tls_policy_step(struct tls_policy *policy, enum tls_survey survey, uint64_t now_ns);

#endif
