/* Applies base/exposure.h to a node's ports, and to those of the gateways that it runs. */
#ifndef NODE_LISTENERS_EXPOSURE_H
#define NODE_LISTENERS_EXPOSURE_H

#include "node/settings.h"

/* Whether the cluster's own CA has issued a certificate to the node with this data directory. */
bool agent_has_certificate(const char *data);

/* `address` is the node's. ERR_INVALID: a port would be unprotected, or the node would enroll with
 * a guessable token; `why` explains. */
int agent_check_exposure(const struct agent_settings *settings, const char *address, bool has_tls,
                         char *why, size_t why_size) MUST_USE;

#endif
