/* A config watch that is silent asks the controller leader whether it has missed anything. Each such
 * **check** costs the controllers a round of heartbeats, and the answer is the same for all replicas
 * of a process. So their watches note the last answer here, and only one of them repeats the check.
 * Thread-safe. */
#ifndef CLIENT_CONTROLLER_WATCH_CHECKS_H
#define CLIENT_CONTROLLER_WATCH_CHECKS_H

#include <pthread.h>
#include <stdint.h>

/* What a client has received. */
struct watch_position {
    uint64_t client_id;
    uint64_t instance_id; /* of the controllers; 0: not known */
    uint64_t next_number; /* the first config that it lacks */
    uint64_t roles_version;
};

struct watch_checks {
    pthread_mutex_t mutex; /* guards the rest */
    struct watch_position newest;
    uint64_t checked_ns;
};
#define WATCH_CHECKS_INITIALIZER                                                                   \
    {                                                                                              \
        .mutex = PTHREAD_MUTEX_INITIALIZER                                                         \
    }

/* The leader has told this client that it has nothing beyond `newest`. */
void watch_checks_note(struct watch_checks *checks, const struct watch_position *newest,
                       uint64_t now_ns);
/* When another client's check last showed that a client at `position` has missed nothing. 0: the last
 * check does not show that, or was this client's own. */
uint64_t watch_checks_find(struct watch_checks *checks, const struct watch_position *position);

#endif
