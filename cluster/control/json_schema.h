/* Checks JSON values against the tables that the build generates from proto/control.proto.
 * docs/development/messages.md has the rules. Pure; any thread. */
#ifndef CONTROL_JSON_SCHEMA_H
#define CONTROL_JSON_SCHEMA_H

#include "proto/limits.h"

#include <jansson.h>

enum json_shape_kind {
    JSON_SHAPE_ANY,
    JSON_SHAPE_STRING,
    JSON_SHAPE_BOOL,
    JSON_SHAPE_INTEGER,
    JSON_SHAPE_NUMBER,
    JSON_SHAPE_OBJECT, /* of `fields` */
    JSON_SHAPE_TUPLE,  /* an array of the values of `fields` */
    JSON_SHAPE_LIST,   /* an array of `element` */
    JSON_SHAPE_MAP,    /* an object of `element` */
};

struct json_field {
    const char *name; /* if it repeats, the value may have any of the shapes */
    const struct json_shape *shape;
    bool is_relayed;
};

struct json_shape {
    enum json_shape_kind kind;
    const struct json_field *fields; /* ends with a NULL name */
    const struct json_shape *element;
};

struct json_method {
    const char *name; /* as in proto/methods.h */
    const struct json_shape *request;
    const struct json_shape *response;
};

extern const struct json_method json_methods[]; /* ends with a NULL name */

/* The schema must have the method. */
const struct json_method *json_method_find(const char *name);

enum json_direction {
    JSON_RECEIVED, /* unknown fields are skipped */
    JSON_SENT,     /* unknown fields are errors, and relayed fields are skipped */
};

/* False: `why` names a field that violates the schema. For received values, it quotes no input. */
bool json_conforms(const json_t *value, const struct json_shape *shape,
                   enum json_direction direction, char why[TEXT_BYTES_MAX]);

#endif
