/* See json_schema.h. The schema has no cycles, so it bounds the depth of the recursion. */
#include "cluster/control/json_schema.h"

#include "base/assert.h"

#include <stdio.h>
#include <string.h>

/* The path to a value, as a list on the stack. It becomes text only for an error. */
struct place {
    const struct place *outer; /* NULL: in the message itself */
    const char *name;          /* NULL: an element of an array or a map */
    size_t index;
};

struct check {
    enum json_direction direction;
    char *why;
};

static const struct {
    unsigned types; /* a bit for each json_type */
    const char *problem;
} kinds[] = {
    [JSON_SHAPE_ANY] = {~0U, ""},
    [JSON_SHAPE_STRING] = {1U << JSON_STRING, "must be a string"},
    [JSON_SHAPE_BOOL] = {1U << JSON_TRUE | 1U << JSON_FALSE, "must be true or false"},
    [JSON_SHAPE_INTEGER] = {1U << JSON_INTEGER, "must be an integer"},
    [JSON_SHAPE_NUMBER] = {1U << JSON_INTEGER | 1U << JSON_REAL, "must be a number"},
    [JSON_SHAPE_OBJECT] = {1U << JSON_OBJECT, "must be an object"},
    [JSON_SHAPE_TUPLE] = {1U << JSON_ARRAY, "must be an array"},
    [JSON_SHAPE_LIST] = {1U << JSON_ARRAY, "must be an array"},
    [JSON_SHAPE_MAP] = {1U << JSON_OBJECT, "must be an object"},
};

static bool refuse(const struct check *check, const struct place *place, const char *problem)
{
    char path[TEXT_BYTES_MAX] = "";
    for (; place != nullptr; place = place->outer) {
        char inner[TEXT_BYTES_MAX];
        memcpy(inner, path, sizeof(inner));
        if (place->name != nullptr) {
            (void)snprintf(path, sizeof(path), "%s%s%s", place->outer != nullptr ? "." : "",
                           place->name, inner);
        } else {
            (void)snprintf(path, sizeof(path), "[%zu]%s", place->index, inner);
        }
    }
    (void)snprintf(check->why, TEXT_BYTES_MAX, "the field '%s' %s", path, problem);
    return false;
}

static bool has_kind(const json_t *value, const struct json_shape *shape)
{
    return (kinds[shape->kind].types & 1U << json_typeof(value)) != 0;
}

/* Prefers a field whose kind fits the value. */
static const struct json_field *find_field(const struct json_shape *shape, const char *name,
                                           const json_t *value)
{
    const struct json_field *found = nullptr;
    for (const struct json_field *field = shape->fields; field->name != nullptr; field++) {
        if (field->name[0] == name[0] && strcmp(field->name, name) == 0) {
            if (has_kind(value, field->shape)) {
                return field;
            }
            found = found != nullptr ? found : field;
        }
    }
    return found;
}

static bool check_value(const struct check *check, const json_t *value,
                        const struct json_shape *shape, const struct place *place);

/* NOLINTBEGIN(misc-no-recursion): the schema bounds it. */
static bool check_field(const struct check *check, const json_t *value,
                        const struct json_field *field, const struct place *place)
{
    bool is_sent = check->direction == JSON_SENT;
    if (field == nullptr || field->name == nullptr) {
        return !is_sent || refuse(check, place, "is not in proto/control.proto");
    }
    return json_is_null(value) || (is_sent && field->is_relayed) ||
           check_value(check, value, field->shape, place);
}

static bool check_array(const struct check *check, const json_t *array,
                        const struct json_shape *shape, struct place place)
{
    const struct json_field *field = shape->fields;
    bool conforms = true;
    for (; conforms && place.index < json_array_size(array); place.index++) {
        const json_t *value = json_array_get(array, place.index);
        if (shape->kind == JSON_SHAPE_LIST) {
            conforms = check_value(check, value, shape->element, &place);
        } else {
            conforms = check_field(check, value, field, &place);
            field += field->name != nullptr;
        }
    }
    return conforms;
}

static bool check_object(const struct check *check, json_t *object, const struct json_shape *shape,
                         struct place place)
{
    bool conforms = true;
    for (void *at = json_object_iter(object); conforms && at != nullptr;
         at = json_object_iter_next(object, at), place.index++) {
        const json_t *value = json_object_iter_value(at);
        if (shape->kind == JSON_SHAPE_MAP) {
            conforms = check_value(check, value, shape->element, &place);
        } else {
            place.name = json_object_iter_key(at);
            conforms = check_field(check, value, find_field(shape, place.name, value), &place);
        }
    }
    return conforms;
}

static bool check_value(const struct check *check, const json_t *value,
                        const struct json_shape *shape, const struct place *place)
{
    if (!has_kind(value, shape)) {
        return refuse(check, place, kinds[shape->kind].problem);
    }
    if (shape->kind == JSON_SHAPE_ANY) {
        return true;
    }
    const struct place first = {.outer = place};
    /* Jansson's iterators change nothing, but lack const. */
    return json_is_object(value) ? check_object(check, (json_t *)value, shape, first)
                                 : !json_is_array(value) || check_array(check, value, shape, first);
}
/* NOLINTEND(misc-no-recursion) */

bool json_conforms(const json_t *value, const struct json_shape *shape,
                   enum json_direction direction, char why[TEXT_BYTES_MAX])
{
    ASSERT(value != nullptr);
    return check_value(&(struct check){direction, why}, value, shape, nullptr);
}

const struct json_method *json_method_find(const char *name)
{
    ASSERT(name != nullptr);
    for (const struct json_method *method = json_methods;; method++) {
        ASSERT(method->name != nullptr);
        if (strcmp(method->name, name) == 0) {
            return method;
        }
    }
}
