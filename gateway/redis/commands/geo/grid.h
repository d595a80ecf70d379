/* Positions on the Earth, and the scores that stand for them in a sorted set.
 *
 * A grid of level N divides both axes into 2^N parts. A score interleaves the bits of a position's
 * column and row at level 26, so each cell of a coarser grid is one range of scores.
 * Clients see every bit of the results, so the formulas round exactly as Redis's do. */
#ifndef REDIS_COMMANDS_GEO_GRID_H
#define REDIS_COMMANDS_GEO_GRID_H

#include <stdbool.h>
#include <stddef.h>

enum geo_axis { GEO_LONGITUDE, GEO_LATITUDE, GEO_AXES };
enum { GEO_HASH_BYTES = 11, GEO_CELLS_MAX = 9 };

struct geo_point {
    double degrees[GEO_AXES];
};

struct geo_area {
    struct geo_point center;
    bool is_box;
    double reach[GEO_AXES]; /* the radius, or half of the width and of the height */
    double unit_m;          /* the unit of `reach` */
};

bool geo_is_valid(struct geo_point point);
/* The other functions need valid points. Any score gives one. */
struct geo_point geo_point_of(double score);
double geo_score_of(struct geo_point point);
void geo_standard_hash(struct geo_point point, char text[GEO_HASH_BYTES]);
double geo_distance_m(struct geo_point from, struct geo_point to);

/* If true, it sets the distance from the center. */
bool geo_area_contains(const struct geo_area *area, struct geo_point point, double *distance_m);
/* Returns the number of cells to search, in the order of an unsorted reply. Cell N has the scores
 * from bounds[2 * N] to below bounds[2 * N + 1]. */
size_t geo_area_cells(const struct geo_area *area, double bounds[2 * GEO_CELLS_MAX]);

#endif
