/* See report_view.h. */
#include "cluster/control/report_view.h"

#include "cluster/control/json_call.h"

#include <string.h>

void report_view_restrict(json_t *report, const char *user)
{
    json_t *certificates = json_object_get(report, "certificates");
    json_t *issued = json_object_get(certificates, "issued");
    for (size_t i = json_array_size(issued); i-- > 0;) {
        if (user[0] == '\0' || strcmp(json_text(json_array_get(issued, i), "user"), user) != 0) {
            (void)json_array_remove(issued, i);
        }
    }
    (void)json_object_set_new(certificates, "omitted", json_integer(0));
}
