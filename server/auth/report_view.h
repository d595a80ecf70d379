/* What a user who is neither an administrator nor a server sees of the cluster report
 * (docs/reference/cluster-report.md). Pure. It is inline so that this module needs no Jansson. */
#ifndef AUTH_REPORT_VIEW_H
#define AUTH_REPORT_VIEW_H

#include <jansson.h>
#include <string.h>

/* Removes the certificates of all users but `user`, which may be "". `report` may be NULL. */
static inline void report_view_restrict(json_t *report, const char *user)
{
    json_t *certificates = json_object_get(report, "certificates");
    json_t *issued = json_object_get(certificates, "issued");
    for (size_t i = json_array_size(issued); i-- > 0;) {
        const char *owner = json_string_value(json_object_get(json_array_get(issued, i), "user"));
        if (owner == NULL || user[0] == '\0' || strcmp(owner, user) != 0) {
            (void)json_array_remove(issued, i);
        }
    }
    (void)json_object_set_new(certificates, "omitted", json_integer(0));
}

#endif
