#include "gateway/redis/commands/geo/grid.h"

#include <math.h>
#include <stdint.h>

enum { LEVEL_MAX = 26, HASH_DIGIT_BITS = 5 };

static const double earth_radius_m = 6372797.560856;
static const double half_equator_m = 20037726.37;
static const double radians_per_degree = M_PI / 180;
static const double limits[GEO_AXES] = {180, 85.05112878}; /* of the Web Mercator projection */

/* A point on the upper limit of an axis has the index 2^level, just outside of the grid. */
struct cell {
    uint32_t index[GEO_AXES];
    int level;
};

static struct cell cell_of(struct geo_point point, const double axis_limits[GEO_AXES], int level)
{
    struct cell cell = {.level = level};
    for (int axis = 0; axis < GEO_AXES; axis++) {
        double share = (point.degrees[axis] + axis_limits[axis]) / (2 * axis_limits[axis]);
        cell.index[axis] = (uint32_t)ldexp(share, level);
    }
    return cell;
}

static uint64_t number_of(struct cell cell)
{
    uint64_t number = 0;
    for (int bit = cell.level; bit >= 0; bit--) {
        for (int axis = 0; axis < GEO_AXES; axis++) {
            number = number << 1 | (cell.index[axis] >> bit & 1);
        }
    }
    return number;
}

/* `side` is -1 for the west or south, and 1 for the east or north. */
static double edge_of(struct cell cell, int axis, int side)
{
    uint32_t line = cell.index[axis] + (side > 0);
    double offset = line / (double)(1U << cell.level) * (2 * limits[axis]);
    return offset - limits[axis];
}

/* Both axes wrap around. */
static struct cell neighbor_of(struct cell cell, int axis, int side)
{
    cell.index[axis] = (cell.index[axis] + (uint32_t)side) % (1U << cell.level);
    return cell;
}

bool geo_is_valid(struct geo_point point)
{
    return fabs(point.degrees[GEO_LONGITUDE]) <= limits[GEO_LONGITUDE] &&
           fabs(point.degrees[GEO_LATITUDE]) <= limits[GEO_LATITUDE];
}

/* ZADD can store any score. This is how Redis converts it on x86-64. */
static uint64_t bits_of(double score)
{
    if (score < 0) {
        return (uint64_t)(int64_t)fmax(score, -0x1p63);
    }
    return score < 0x1p64 ? (uint64_t)score : 0;
}

struct geo_point geo_point_of(double score)
{
    struct cell cell = {.level = LEVEL_MAX};
    uint64_t bits = bits_of(score);
    for (int bit = 0; bits != 0; bit++, bits >>= GEO_AXES) {
        cell.index[GEO_LONGITUDE] |= (uint32_t)(bits >> 1 & 1) << bit;
        cell.index[GEO_LATITUDE] |= (uint32_t)(bits & 1) << bit;
    }
    struct geo_point point;
    for (int axis = 0; axis < GEO_AXES; axis++) {
        double middle = (edge_of(cell, axis, -1) + edge_of(cell, axis, 1)) / 2;
        point.degrees[axis] = fmin(middle, limits[axis]);
    }
    return point;
}

double geo_score_of(struct geo_point point)
{
    return (double)number_of(cell_of(point, limits, LEVEL_MAX));
}

void geo_standard_hash(struct geo_point point, char text[GEO_HASH_BYTES])
{
    static const char digits[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    static const double globe[GEO_AXES] = {180, 90};
    /* A score has too few bits for the last digit, which is always 0. */
    uint64_t number = number_of(cell_of(point, globe, LEVEL_MAX - 1)) << HASH_DIGIT_BITS;
    for (size_t i = GEO_HASH_BYTES; i-- > 0; number >>= HASH_DIGIT_BITS) {
        text[i] = digits[number % (1U << HASH_DIGIT_BITS)];
    }
}

static double radians_of(struct geo_point point, int axis)
{
    return point.degrees[axis] * radians_per_degree;
}

/* The haversine formula, except along a meridian. */
double geo_distance_m(struct geo_point from, struct geo_point to)
{
    double east = radians_of(to, GEO_LONGITUDE) - radians_of(from, GEO_LONGITUDE);
    double north = radians_of(to, GEO_LATITUDE) - radians_of(from, GEO_LATITUDE);
    if (east == 0) {
        return earth_radius_m * fabs(north);
    }
    double narrowing = cos(radians_of(from, GEO_LATITUDE)) * cos(radians_of(to, GEO_LATITUDE));
    double sine_east = sin(east / 2);
    double sine_north = sin(north / 2);
    double haversine = sine_north * sine_north + narrowing * sine_east * sine_east;
    return 2 * earth_radius_m * asin(sqrt(fmin(haversine, 1)));
}

static double reach_m(const struct geo_area *area, int axis)
{
    return area->reach[axis] * area->unit_m;
}

bool geo_area_contains(const struct geo_area *area, struct geo_point point, double *distance_m)
{
    for (int axis = GEO_AXES; area->is_box && axis-- > 0;) {
        struct geo_point aligned = point;
        aligned.degrees[axis] = area->center.degrees[axis];
        if (geo_distance_m(point, aligned) > reach_m(area, axis)) {
            return false;
        }
    }
    *distance_m = geo_distance_m(area->center, point);
    return area->is_box || *distance_m <= reach_m(area, GEO_LONGITUDE);
}

/* Positive if the area extends beyond this edge of the cell, and negative if it ends before it. */
static double overhang(const struct geo_area *area, struct cell cell, int axis, int side)
{
    double degrees = reach_m(area, GEO_LATITUDE) / earth_radius_m / radians_per_degree;
    if (axis == GEO_LONGITUDE) { /* the area spans the most meridians at its polar end */
        double polar = (fabs(area->center.degrees[GEO_LATITUDE]) + degrees) * radians_per_degree;
        degrees = reach_m(area, axis) / earth_radius_m / cos(polar) / radians_per_degree;
    }
    return side * (area->center.degrees[axis] + side * degrees - edge_of(cell, axis, side));
}

/* A cell that covers the area together with its neighbors. Its level decides the reply's order. */
static struct cell central_cell(const struct geo_area *area)
{
    const double *reach = area->reach;
    double radius_m =
        (area->is_box ? sqrt(reach[0] * reach[0] + reach[1] * reach[1]) : reach[0]) * area->unit_m;
    double latitude = fabs(area->center.degrees[GEO_LATITUDE]);
    int narrowing = (latitude > 66) + (latitude > 80);
    int level = LEVEL_MAX;
    while (level > 1 && ldexp(radius_m, level + narrowing) >= half_equator_m) {
        level--;
    }
    struct cell cell = cell_of(area->center, limits, level);
    for (int axis = 0; level > 1 && axis < GEO_AXES; axis++) {
        if (overhang(area, neighbor_of(cell, axis, -1), axis, -1) > 0 ||
            overhang(area, neighbor_of(cell, axis, 1), axis, 1) > 0) {
            return cell_of(area->center, limits, level - 1);
        }
    }
    return cell;
}

size_t geo_area_cells(const struct geo_area *area, double bounds[2 * GEO_CELLS_MAX])
{
    static const int sides[GEO_CELLS_MAX][GEO_AXES] = {{0, 0}, {0, 1},  {0, -1}, {1, 0},  {-1, 0},
                                                       {1, 1}, {-1, 1}, {1, -1}, {-1, -1}};
    struct cell center = central_cell(area);
    int shift = GEO_AXES * (LEVEL_MAX - center.level);
    size_t count = 0;
    for (size_t i = 0; i < GEO_CELLS_MAX; i++) {
        struct cell cell = center;
        bool is_needless = false;
        for (int axis = 0; axis < GEO_AXES; axis++) {
            int side = sides[i][axis];
            if (side != 0) {
                cell = neighbor_of(cell, axis, side);
                /* At level 1, the neighbors on both sides are the same cell. */
                is_needless |=
                    center.level == 1 ? side < 0 : overhang(area, center, axis, side) < 0;
            }
        }
        if (!is_needless) {
            bounds[count++] = (double)(number_of(cell) << shift);
            bounds[count++] = (double)((number_of(cell) + 1) << shift);
        }
    }
    return count / 2;
}
