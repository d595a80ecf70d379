/* The metrics of connections and sessions. */
#ifndef REDIS_SERVER_METRICS_H
#define REDIS_SERVER_METRICS_H

/* Publishes the event loop's counters, which are not atomic, to the exporter's thread. */
void redis_metrics_update(void);

#endif
