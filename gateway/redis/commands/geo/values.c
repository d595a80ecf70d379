#include "gateway/redis/commands/geo/values.h"

#include "gateway/common/runtime/fiber.h"

#include <math.h>
#include <stdio.h>

enum { FORMAT_WORK = 4 * FIBER_ITEM_WORK };

bool call_geo_point(struct call *call, size_t index, struct geo_point *out)
{
    fiber_work(FIBER_ITEM_WORK + call->argv[index].size + call->argv[index + 1].size);
    if (!call_double(call, index, &out->degrees[GEO_LONGITUDE]) ||
        !call_double(call, index + 1, &out->degrees[GEO_LATITUDE])) {
        return false;
    }
    if (!geo_is_valid(*out)) {
        reply_error(call->reply, "ERR invalid longitude,latitude pair %f,%f",
                    out->degrees[GEO_LONGITUDE], out->degrees[GEO_LATITUDE]);
        return false;
    }
    return true;
}

bool call_geo_unit(struct call *call, size_t index, double *unit_m)
{
    static const struct {
        const char *name;
        double length_m;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
    for (size_t i = 0; i < sizeof(units) / sizeof(units[0]); i++) {
        if (argument_is(call->argv[index], units[i].name)) {
            *unit_m = units[i].length_m;
            return true;
        }
    }
    reply_error(call->reply, "ERR unsupported unit provided. please use M, KM, FT, MI");
    return false;
}

void geo_reply_point(struct call *call, struct geo_point point)
{
    size_t mark = tx_scratch_mark(call->tx);
    reply_array(call->reply, GEO_AXES);
    for (size_t axis = 0; axis < GEO_AXES; axis++) {
        fiber_work(FORMAT_WORK);
        struct bytes text = text_of_long_double(call->tx, point.degrees[axis]);
        if (call->reply->resp3) { /* a double, but with more digits than reply_double writes */
            reply_raw(call->reply, bytes_of_string(","));
            reply_raw(call->reply, text);
            reply_raw(call->reply, bytes_of_string("\r\n"));
        } else {
            reply_bulk(call->reply, text);
        }
    }
    tx_scratch_release(call->tx, mark);
}

void geo_reply_distance(struct reply *reply, double distance)
{
    const long long scale = 10000;
    long long scaled = llrint(distance * (double)scale);
    char text[32];
    (void)snprintf(text, sizeof(text), "%lld.%04lld", scaled / scale, scaled % scale);
    reply_text(reply, text);
}
