#include "gateway/redis/script/functions/catalog.h"

#include "base/codec.h"
#include "gateway/redis/storage/layout.h"

#include <ctype.h>
#include <string.h>

enum { TAG_FUNCTION = 'f', TAG_LIBRARY = 'l' };

static struct bytes key_of(struct tx *tx, uint8_t tag, struct bytes name)
{
    uint8_t *key = tx_alloc(tx, 1 + name.size);
    key[0] = tag;
    for (size_t i = 0; i < name.size; i++) {
        fiber_work(1);
        key[1 + i] = tag == TAG_FUNCTION ? (uint8_t)tolower(name.data[i]) : name.data[i];
    }
    return bytes_of(key, 1 + name.size);
}

static struct bytes name_of(struct bytes key)
{
    return bytes_of(key.data + 1, key.size - 1);
}

struct bytes catalog_lowercase(struct tx *tx, struct bytes name)
{
    return name_of(key_of(tx, TAG_FUNCTION, name));
}

static bool exists(const struct object *catalog)
{
    return catalog != NULL && catalog->type != OBJECT_NONE;
}

/* ---- reading ---- */

static void check_format(struct tx *tx, bool is_valid)
{
    if (!is_valid) {
        tx_abort(tx, "ERR the stored functions are corrupt; their owner must run FUNCTION FLUSH, "
                     "and load them again");
    }
}

/* NULL: there is no such entry. Otherwise `rest` is its value after the ID. */
static struct library *get_entry(struct tx *tx, struct object *catalog, struct bytes key,
                                 struct reader *rest)
{
    struct bytes value;
    if (!exists(catalog) || !tree_get(object_tree(catalog), key, &value)) {
        return NULL;
    }
    struct library *library = tx_alloc(tx, sizeof(*library));
    *library = (struct library){.catalog = catalog};
    *rest = reader_of(value);
    check_format(tx, script_id_parse(get_bytes(rest, SCRIPT_ID_DIGITS), &library->id));
    return library;
}

static struct function *read_function(struct tx *tx, struct reader *reader)
{
    struct function *function = tx_alloc(tx, sizeof(*function));
    fiber_work(FIBER_ITEM_WORK);
    *function = (struct function){.name = get_sized(reader, TREE_ENTRY_BYTES_MAX)};
    function->flags = (uint32_t)get_varint(reader);
    if (get_u8(reader) != 0) {
        function->description = get_sized(reader, TREE_ENTRY_BYTES_MAX);
    }
    check_format(tx, !reader->failed);
    return function;
}

static struct library *get_library(struct tx *tx, struct object *catalog, struct bytes name)
{
    struct reader reader;
    struct library *library = get_entry(tx, catalog, key_of(tx, TAG_LIBRARY, name), &reader);
    if (library == NULL) {
        return NULL;
    }
    library->name = name;
    for (struct function **at = &library->functions; reader_left(&reader) > 0; at = &(*at)->next) {
        *at = read_function(tx, &reader);
        library->function_count++;
    }
    return library;
}

struct library *catalog_get_function(struct tx *tx, struct object *catalog, struct bytes name)
{
    struct reader reader;
    struct library *library = get_entry(tx, catalog, key_of(tx, TAG_FUNCTION, name), &reader);
    if (library != NULL) {
        library->name = get_sized(&reader, TREE_ENTRY_BYTES_MAX);
        library->functions = read_function(tx, &reader);
        library->function_count = 1;
    }
    return library;
}

static bool is_hidden(const struct scopes *scopes, struct bytes shared_name)
{
    struct tx *tx = scopes->tx;
    struct object *own = scopes->catalogs[SCOPE_PRIVATE];
    if (!exists(own)) {
        return false;
    }
    const struct library *shared = get_library(tx, scopes->catalogs[SCOPE_SHARED], shared_name);
    const struct function *function = shared != NULL ? shared->functions : NULL;
    while (function != NULL && catalog_get_function(tx, own, function->name) == NULL) {
        function = function->next;
    }
    return function != NULL || get_library(tx, own, shared_name) != NULL;
}

/* is_hidden looks up each function of the library, which is too slow for every FCALL. */
static bool is_hidden_cached(const struct scopes *scopes, const struct library *shared)
{
    enum { SLOTS = 1021 };
    static struct {
        uint64_t owner;
        uint64_t version; /* of the owner's catalog */
        struct script_id id;
    } visible[SLOTS];
    struct object *own = scopes->catalogs[SCOPE_PRIVATE];
    uint64_t version = exists(own) ? object_version(own) : 0;
    if (version == 0 || version == UINT64_MAX) {
        return is_hidden(scopes, shared->name);
    }
    uint64_t owner = layout_hash(0, own->key);
    size_t slot = (owner ^ layout_hash(0, shared->name)) % SLOTS;
    if (visible[slot].owner != owner || visible[slot].version != version ||
        strcmp(visible[slot].id.hex, shared->id.hex) != 0) {
        if (is_hidden(scopes, shared->name)) {
            return true;
        }
        visible[slot].owner = owner;
        visible[slot].version = version;
        visible[slot].id = shared->id;
    }
    return false;
}

typedef struct library *(*lookup_fn)(struct tx *tx, struct object *catalog, struct bytes name);

static struct library *find_visible(const struct scopes *scopes, lookup_fn get, struct bytes name)
{
    struct library *library = get(scopes->tx, scopes->catalogs[SCOPE_PRIVATE], name);
    if (library != NULL) {
        return library;
    }
    library = get(scopes->tx, scopes->catalogs[SCOPE_SHARED], name);
    return library != NULL && !is_hidden_cached(scopes, library) ? library : NULL;
}

struct library *catalog_find(const struct scopes *scopes, struct bytes name)
{
    return find_visible(scopes, get_library, name);
}

struct library *catalog_find_function(const struct scopes *scopes, struct bytes name)
{
    return find_visible(scopes, catalog_get_function, name);
}

/* Returns the new end of the list. */
static struct library **list_scope(const struct scopes *scopes, enum scope scope,
                                   struct library **end)
{
    struct tree *tree = object_tree(scopes->catalogs[scope]);
    uint64_t rank = tree_lower_bound(tree, key_of(scopes->tx, TAG_LIBRARY, BYTES_EMPTY));
    tree_prefetch_range(tree, rank, tree_count(tree) - rank);
    for (; rank < tree_count(tree); rank++) {
        struct bytes key = tree_at(tree, rank).key;
        check_format(scopes->tx, key.size > 0);
        if (scope == SCOPE_PRIVATE || !is_hidden(scopes, name_of(key))) {
            *end = get_library(scopes->tx, scopes->catalogs[scope], name_of(key));
            check_format(scopes->tx, *end != NULL);
            end = &(*end)->next;
        }
    }
    return end;
}

struct library *catalog_list(const struct scopes *scopes)
{
    struct library *first = NULL;
    struct library **end = &first;
    for (enum scope scope = 0; scope < SCOPE_COUNT; scope++) {
        end = exists(scopes->catalogs[scope]) ? list_scope(scopes, scope, end) : end;
    }
    return first;
}

struct bytes catalog_code(struct tx *tx, const struct library *library)
{
    struct bytes code = BYTES_EMPTY;
    check_format(tx, tree_get(object_index(library->catalog), library->name, &code));
    return code;
}

static uint64_t bytes_of_tree(struct tree *tree)
{
    uint64_t bytes = 0;
    tree_prefetch_range(tree, 0, tree_count(tree));
    for (uint64_t rank = 0; rank < tree_count(tree); rank++) {
        struct tree_entry entry = tree_at(tree, rank);
        fiber_work(FIBER_ITEM_WORK);
        bytes += entry.key.size + entry.value.size;
    }
    return bytes;
}

uint64_t catalog_bytes(struct object *catalog)
{
    return exists(catalog)
               ? bytes_of_tree(object_tree(catalog)) + bytes_of_tree(object_index(catalog))
               : 0;
}

/* ---- changing ---- */

static void free_buffer(void *buffer, bool committed)
{
    (void)committed;
    buf_deinit(buffer);
}

static void write_function(struct buf *out, const struct function *function, bool is_described)
{
    put_sized(out, function->name);
    put_varint(out, function->flags);
    put_u8(out, is_described);
    if (is_described) {
        put_sized(out, function->description);
    }
}

void catalog_add(struct tx *tx, struct object *catalog, const struct library *library)
{
    struct buf *value = tx_alloc(tx, sizeof(*value));
    buf_init(value);
    tx_cleanup(tx, free_buffer, value);
    if (!exists(catalog)) {
        object_reset(catalog, OBJECT_ZSET); /* any type with two trees would do */
    }
    buf_append(value, library->id.hex, SCRIPT_ID_DIGITS);
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        size_t size = sizeof(*at) + at->name.size + at->description.size;
        fiber_work(size);
        tx_charge(tx, size);
        write_function(value, at, at->description.data != NULL);
    }
    tree_put(object_tree(catalog), key_of(tx, TAG_LIBRARY, library->name), buf_view(value));
    tree_put(object_index(catalog), library->name, library->code);
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        fiber_work(FIBER_ITEM_WORK + library->name.size);
        value->size = SCRIPT_ID_DIGITS;
        put_sized(value, library->name);
        write_function(value, at, false);
        tree_put(object_tree(catalog), key_of(tx, TAG_FUNCTION, at->name), buf_view(value));
    }
    object_changed(catalog);
}

void catalog_remove(struct tx *tx, struct object *catalog, struct bytes name)
{
    const struct library *library = get_library(tx, catalog, name);
    if (library == NULL) {
        return;
    }
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        fiber_work(FIBER_ITEM_WORK);
        tree_remove(object_tree(catalog), key_of(tx, TAG_FUNCTION, at->name));
    }
    tree_remove(object_tree(catalog), key_of(tx, TAG_LIBRARY, name));
    tree_remove(object_index(catalog), name);
    object_changed(catalog);
}

void catalog_flush(const struct scopes *scopes)
{
    for (enum scope scope = 0; scope < SCOPE_COUNT; scope++) {
        struct object *catalog = scopes->catalogs[scope];
        if (exists(catalog) && scope_is_writable(scopes->tx, catalog)) {
            object_reset(catalog, OBJECT_NONE);
        }
    }
}
