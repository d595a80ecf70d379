/* See export.h. A transaction keeps every page that it loads, so the file is produced in slices, each by
 * a short transaction on the snapshot. */
#include "gateway/redis/export/export.h"

#include "base/min_max.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/export/library_names.h"
#include "gateway/redis/export/snapshot.h"
#include "gateway/redis/rdb/writer.h"
#include "gateway/redis/script/functions/catalog.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>

enum {
    SLICE_BYTES = 1024 * 1024,
    SEND_BYTES = 64 * 1024,
    WARNING_BYTES = 256,
    NAMED_CONFLICTS_MAX = 64,
    CONFLICT_BYTES = 112,
    ALL_DATABASES = (1 << LAYOUT_DATABASES) - 1,
};

static const struct {
    const char *name;
    enum rdb_dialect dialect;
} formats[] = {
    [EXPORT_AUTO] = {"auto", RDB_PORTABLE},
    [EXPORT_REDIS_7_0] = {"redis-7.0", RDB_PORTABLE},
    [EXPORT_REDIS_7_4] = {"redis-7.4", RDB_REDIS_7_4},
    [EXPORT_VALKEY_9] = {"valkey-9", RDB_VALKEY_9},
    [EXPORT_WITHOUT_FIELD_TTLS] = {"no-field-ttls", RDB_PORTABLE},
};

/* What a slice changes. If its transaction runs again, it starts from the same values. */
struct progress {
    size_t index; /* in the batch's heads */
    size_t library_index;
    struct rdb_cursor cursor;
    bool has_selected_db;
    bool has_all_libraries;
    uint64_t key_count;
    uint64_t field_ttl_count;  /* of hashes that have any */
    uint64_t unportable_count; /* of streams; see struct rdb_cursor */
    uint64_t foreign_count;    /* of libraries that only other users can call */
    uint64_t conflict_count;   /* of libraries that were left out */
};

struct exporter;
/* False: it needs another call for the same object. */
typedef bool (*visit_fn)(struct tx *tx, struct exporter *exporter, struct object *object);

struct exporter {
    const struct export_request *request;
    struct export_snapshot snapshot;
    uint32_t databases; /* a bit for each that the user may read */
    bool reads_scope[SCOPE_COUNT];
    bool reads_all_functions;
    struct library_names library_names;
    char conflicts[NAMED_CONFLICTS_MAX][CONFLICT_BYTES];
    enum rdb_dialect dialect;
    uint32_t db;
    visit_fn visit;
    bool stops_walk;
    struct progress progress;
    struct progress slice_start;
    struct buf key;
    struct buf out; /* empty at the start of a slice */
    uint64_t checksum;
    uint64_t size;
    bool only_measures;
};

bool export_format_parse(struct bytes name, enum export_format *out)
{
    for (size_t i = 0; i < sizeof(formats) / sizeof(formats[0]); i++) {
        if (argument_is(name, formats[i].name)) {
            *out = (enum export_format)i;
            return true;
        }
    }
    return false;
}

static bool fail(struct exporter *exporter, const char *error)
{
    (void)snprintf(exporter->snapshot.error, STORE_ERROR_BYTES, "%s", error);
    return false;
}

/* ---- output ---- */

static bool send_output(struct exporter *exporter)
{
    const struct export_request *request = exporter->request;
    struct charge charge = accounting_charge_of(exporter->snapshot.store);
    charge_force(&charge, exporter->out.size);
    bool is_sent = true;
    size_t at = 0;
    do {
        size_t size = min_of(exporter->out.size - at, SEND_BYTES);
        struct bytes chunk = size > 0 ? bytes_of(exporter->out.data + at, size) : BYTES_EMPTY;
        exporter->checksum = rdb_checksum(exporter->checksum, chunk);
        fiber_work(size);
        export_snapshot_renew(&exporter->snapshot);
        is_sent = request->send(request->context, exporter->only_measures ? BYTES_EMPTY : chunk);
        exporter->size += size;
        at += size;
    } while (is_sent && at < exporter->out.size);
    buf_deinit(&exporter->out);
    charge_release(&charge);
    return is_sent || fail(exporter, "ERR the client stopped reading the export");
}

static bool run_slice(struct exporter *exporter, tx_body_fn body)
{
    exporter->slice_start = exporter->progress;
    return export_snapshot_run(&exporter->snapshot, body, exporter) && send_output(exporter);
}

static void begin_slice(struct tx *tx, struct exporter *exporter)
{
    exporter->progress = exporter->slice_start;
    buf_clear(&exporter->out);
    tx_charge(tx, SLICE_BYTES);
}

/* ---- keys ---- */

static void visit_some(struct tx *tx, void *context)
{
    struct exporter *exporter = context;
    size_t *index = &exporter->progress.index;
    begin_slice(tx, exporter);
    do {
        buf_clear(&exporter->key);
        layout_key_of_head(&exporter->key, exporter->snapshot.heads.items[*index]);
        struct object *object = tx_get(tx, exporter->db, buf_view(&exporter->key));
        *index += object->type == OBJECT_NONE || exporter->visit(tx, exporter, object);
        tx_scratch_release(tx, 0);
    } while (*index < exporter->snapshot.heads.count && exporter->out.size < SLICE_BYTES &&
             !tx_is_full(tx) &&
             exporter->db != LAYOUT_FUNCTIONS); /* duplicates use memory without output */
}

static bool walk(struct exporter *exporter, uint32_t db, struct bytes prefix, visit_fn visit)
{
    struct export_snapshot *snapshot = &exporter->snapshot;
    bool is_ok = true;
    exporter->db = db;
    exporter->visit = visit;
    exporter->progress.has_selected_db = false;
    export_snapshot_seek(snapshot, db, prefix);
    while (is_ok && snapshot->has_more && !exporter->stops_walk) {
        is_ok = send_output(exporter) && export_snapshot_next(snapshot);
        exporter->progress.index = 0;
        while (is_ok && exporter->progress.index < snapshot->heads.count) {
            is_ok = run_slice(exporter, visit_some);
        }
    }
    return is_ok;
}

static bool walk_databases(struct exporter *exporter, visit_fn visit)
{
    bool is_ok = true;
    for (uint32_t db = 0; is_ok && db < LAYOUT_DATABASES; db++) {
        is_ok = (exporter->databases & 1U << db) == 0 ||
                walk(exporter, db, exporter->request->prefix, visit);
    }
    exporter->stops_walk = false;
    return is_ok;
}

static bool choose_dialect(struct tx *tx, struct exporter *exporter, struct object *object)
{
    if (object->fields.first_ms != 0 && !exporter->stops_walk &&
        hash_first_deadline(tx, object) != 0) {
        exporter->dialect = RDB_REDIS_7_4;
        exporter->stops_walk = true;
    }
    return true;
}

static bool write_object(struct tx *tx, struct exporter *exporter, struct object *object)
{
    struct progress *progress = &exporter->progress;
    if (!progress->has_selected_db) {
        rdb_put_database(&exporter->out, exporter->db);
        progress->has_selected_db = true;
    }
    progress->cursor.dialect = exporter->dialect;
    progress->cursor.with_key = true;
    bool is_done = rdb_put_object(&exporter->out, tx, object, &progress->cursor);
    if (progress->cursor.has_field_ttls && exporter->dialect == RDB_PORTABLE &&
        exporter->request->format != EXPORT_WITHOUT_FIELD_TTLS) {
        tx_abort(tx,
                 "ERR Redis 7.0 cannot store the field TTLs of the hash '%.*s'; use the format "
                 "redis-7.4, valkey-9 or no-field-ttls",
                 ARGUMENT_TEXT(object->key));
    }
    if (is_done) {
        progress->key_count++;
        progress->field_ttl_count += progress->cursor.has_field_ttls;
        progress->unportable_count += progress->cursor.is_unportable;
        progress->cursor = (struct rdb_cursor){0};
    }
    return is_done;
}

/* ---- functions ---- */

static void note_conflict(struct exporter *exporter, const struct library *library)
{
    uint64_t index = exporter->progress.conflict_count++;
    if (index >= NAMED_CONFLICTS_MAX) {
        return;
    }
    char *text = exporter->conflicts[index];
    (void)snprintf(text, CONFLICT_BYTES, "%.*s, library '%.*s'",
                   ARGUMENT_TEXT(library->catalog->key), ARGUMENT_TEXT(library->name));
    for (; *text != '\0'; text++) { /* with the native API, a user can store any name */
        if (!isprint((unsigned char)*text) || *text == '"') {
            *text = '?';
        }
    }
}

/* False: it needs another call for the same scopes. */
static bool write_some_libraries(struct exporter *exporter, struct scopes scopes, bool is_foreign)
{
    struct progress *progress = &exporter->progress;
    const struct library *library = catalog_list(&scopes);
    size_t index = 0;
    for (size_t size = 0; library != NULL && size < SLICE_BYTES; library = library->next) {
        if (index++ < progress->library_index) {
            continue;
        }
        struct bytes code = catalog_code(scopes.tx, library);
        size += code.size;
        enum library_claim claim =
            library_names_add(scopes.tx, &exporter->library_names, library, code);
        if (claim == LIBRARY_CONFLICT) {
            note_conflict(exporter, library);
        } else if (claim == LIBRARY_CLAIMED) {
            rdb_put_function(&exporter->out, code);
            progress->foreign_count += is_foreign;
        }
    }
    progress->library_index = library != NULL ? index : 0;
    return library == NULL;
}

static void write_own_scopes(struct tx *tx, void *context)
{
    struct exporter *exporter = context;
    begin_slice(tx, exporter);
    struct scopes scopes =
        scopes_open_readable(tx, exporter->request->session->user, exporter->reads_scope);
    if (exporter->reads_all_functions) { /* it follows with the others, and must hide nothing */
        scopes.catalogs[SCOPE_PRIVATE] = NULL;
    }
    exporter->progress.has_all_libraries = write_some_libraries(exporter, scopes, false);
}

static bool write_private_catalog(struct tx *tx, struct exporter *exporter, struct object *object)
{
    struct bytes own = scope_key(tx, exporter->request->session->user, SCOPE_PRIVATE);
    struct scopes scopes = {.tx = tx, .catalogs[SCOPE_PRIVATE] = object};
    return object->key.size != SCOPE_PRIVATE_KEY_BYTES ||
           write_some_libraries(exporter, scopes, !bytes_equal(object->key, own));
}

static bool write_libraries(struct exporter *exporter)
{
    bool is_ok = send_output(exporter);
    while (is_ok && !exporter->progress.has_all_libraries) {
        is_ok = run_slice(exporter, write_own_scopes);
    }
    return is_ok && (!exporter->reads_all_functions ||
                     walk(exporter, LAYOUT_FUNCTIONS, bytes_of_string(SCOPE_PRIVATE_PREFIX),
                          write_private_catalog));
}

/* ---- warnings ---- */

/* redis-cli cannot show it, but Redis logs a field whose name starts with % when it loads the file. */
__attribute__((format(printf, 2, 3))) static void warn(struct exporter *exporter,
                                                       const char *format, ...)
{
    char text[WARNING_BYTES];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    rdb_put_aux(&exporter->out, "%shardkv-warning", text);
    if (!exporter->only_measures) {
        exporter->request->warn(exporter->request->context, text);
    }
}

static void write_warnings(struct exporter *exporter)
{
    const struct progress *progress = &exporter->progress;
    if (exporter->databases != ALL_DATABASES && exporter->databases != 0) {
        struct buf list = {0};
        for (uint32_t rest = exporter->databases; rest != 0; rest &= rest - 1) {
            buf_printf(&list, " %d", __builtin_ctz(rest));
        }
        warn(exporter, "the file has only the databases that this user may read in full:%.*s",
             ARGUMENT_TEXT(list));
        buf_deinit(&list);
    }
    if (!exporter->reads_scope[SCOPE_SHARED]) {
        warn(exporter, "the file has no shared functions, because this user may not read them");
    }
    if (progress->foreign_count > 0) {
        warn(exporter,
             EXPORT_SHARES_LIBRARIES " (%" PRIu64 "), which become shared when it is loaded",
             progress->foreign_count);
    }
    if (progress->conflict_count > 0) {
        warn(exporter,
             EXPORT_LACKS_LIBRARIES
             " (%" PRIu64
             "), because other code in it has the same library or function name; their owners can "
             "copy them with FUNCTION DUMP",
             progress->conflict_count);
    }
    for (size_t i = 0; i < min_of(progress->conflict_count, NAMED_CONFLICTS_MAX); i++) {
        warn(exporter, "left out: %s", exporter->conflicts[i]);
    }
    if (progress->unportable_count > 0) {
        warn(exporter,
             "streams that need the format valkey-9 for Valkey 9.1, and another format for older "
             "servers: %" PRIu64,
             progress->unportable_count);
    }
    if (progress->field_ttl_count > 0 && exporter->dialect == RDB_PORTABLE) {
        warn(exporter, "hashes whose fields have lost their TTLs: %" PRIu64,
             progress->field_ttl_count);
    } else if (progress->field_ttl_count > 0 && exporter->request->format == EXPORT_AUTO) {
        warn(exporter, "the file has TTLs of hash fields, so it needs Redis 7.4 or later; for "
                       "other servers, see --format");
    }
}

/* ---- the whole file ---- */

/* Permission for the row that equals a prefix covers all rows with that prefix. On success, it leaves that
 * row in exporter->key. */
static bool may_read(struct tx *tx, struct exporter *exporter, uint32_t db, struct bytes prefix)
{
    struct buf row = {0};
    layout_head(&row, db, prefix);
    int code = store_check_permission(tx_store(tx), buf_view(&row), false);
    if (code == SKV_OK) {
        buf_clear(&exporter->key);
        buf_append_bytes(&exporter->key, buf_view(&row));
    }
    buf_deinit(&row);
    if (code != SKV_OK && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    return code == SKV_OK;
}

static void check_access(struct tx *tx, void *context)
{
    struct exporter *exporter = context;
    const struct export_request *request = exporter->request;
    tx_require_cluster_time(tx);
    exporter->reads_all_functions =
        !request->own_functions &&
        may_read(tx, exporter, LAYOUT_FUNCTIONS, bytes_of_string(SCOPE_PRIVATE_PREFIX));
    for (enum scope scope = 0; scope < SCOPE_COUNT; scope++) {
        struct bytes key = scope_key(tx, request->session->user, scope);
        exporter->reads_scope[scope] =
            key.size > 0 && may_read(tx, exporter, LAYOUT_FUNCTIONS, key);
    }
    if (request->only_functions) {
        if (exporter->key.size == 0) {
            tx_fail(tx, SKV_NOT_DONE, SKV_DENIED);
        }
        return;
    }
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        exporter->databases |= (uint32_t)may_read(tx, exporter, db, request->prefix) << db;
    }
    if (exporter->databases == 0) {
        tx_abort(tx, "NOPERM this user may not read all requested keys of any database; name its "
                     "keys with 'shardkv-redis export --prefix'");
    }
}

static bool write_contents(struct exporter *exporter)
{
    exporter->progress = (struct progress){0};
    exporter->checksum = 0;
    exporter->size = 0;
    rdb_put_header(&exporter->out, exporter->dialect);
    if (!write_libraries(exporter) || !walk_databases(exporter, write_object)) {
        return false;
    }
    write_warnings(exporter);
    rdb_put_end(&exporter->out, exporter->checksum);
    return send_output(exporter);
}

static bool write_file(struct exporter *exporter)
{
    struct tx_result result;
    tx_run(exporter->snapshot.store, check_access, exporter, &result);
    if (result.outcome != SKV_DONE) {
        return fail(exporter, result.error);
    }
    if (!export_snapshot_open(&exporter->snapshot, buf_view(&exporter->key)) ||
        (exporter->request->format == EXPORT_AUTO && !walk_databases(exporter, choose_dialect))) {
        return false;
    }
    if (exporter->request->announce != NULL) {
        exporter->only_measures = true;
        if (!write_contents(exporter)) {
            return false;
        }
        exporter->only_measures = false;
        exporter->request->announce(exporter->request->context, exporter->size);
    }
    return write_contents(exporter);
}

bool export_run(const struct export_request *request, uint64_t *key_count,
                char error[STORE_ERROR_BYTES])
{
    struct exporter exporter = {.request = request,
                                .snapshot.store = request->session->store,
                                .library_names.charge =
                                    accounting_charge_of(request->session->store),
                                .dialect = formats[request->format].dialect};
    bool is_complete = write_file(&exporter);
    *key_count = exporter.progress.key_count;
    memcpy(error, exporter.snapshot.error, STORE_ERROR_BYTES);
    export_snapshot_close(&exporter.snapshot);
    library_names_deinit(&exporter.library_names);
    buf_deinit(&exporter.key);
    buf_deinit(&exporter.out);
    return is_complete;
}
