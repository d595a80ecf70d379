/* Distinguishes the generations of the built-in CA, which all have the same name. A *bundle* is a PEM
 * text with one or more CA certificates. Thread-safe. */
#ifndef CONTROL_CA_BUNDLE_H
#define CONTROL_CA_BUNDLE_H

#include "cluster/control/issuer.h"

#include <jansson.h>

enum { CA_HANDOVERS_MAX = 4 };

/* The start of a CA's key identifier, in hexadecimal; "" if there is none. */
struct ca_id {
    char text[17];
};

/* The CA that the first certificate names as its issuer. A CA is its own issuer. */
struct ca_id ca_issuer_id(struct bytes certificate);
/* Whether the array of CA IDs has `id`. */
bool ca_ids_contain(const json_t *ids, const char *id);
/* Whether the bundle is not empty, and the array `ids` has all its CAs. */
bool ca_bundle_is_among(struct bytes bundle, const json_t *ids);
/* Whether a CA of the bundle has signed the certificate. Ignores dates. */
bool ca_bundle_has_signed(struct bytes bundle, struct bytes certificate);
/* Whether `ca` is a single built-in CA with its key. */
bool ca_is_usable(const struct issuer *ca);
/* gives the certificate's public key as PEM, or NULL. */
json_t *ca_certified_key(struct bytes certificate);

/* gives a *handover*: {"ca": successor, "signature"}, by which `ca` names its successor. A node that
 * missed a rotation follows these from a CA that it trusts. NULL: the key is unreadable. */
json_t *ca_sign_handover(const struct issuer *ca, const char *successor);
/* The last CA that the array of handovers leads to, or else `bundle`. Points into an argument. */
struct bytes ca_follow_handovers(struct bytes bundle, const json_t *handovers);

#endif
