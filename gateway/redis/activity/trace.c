/* See trace.h. */
#include "gateway/redis/activity/trace.h"

#include "base/clock.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/activity/slowlog.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/commands/session.h"

struct lookups {
    const struct call *call;
    struct tally *tally;
};

static void clear(struct trace *trace)
{
    ARRAY_DEINIT(&trace->tallies);
    monitor_discard(&trace->lines);
    *trace = (struct trace){0};
}

void trace_start(struct trace *trace, struct tx *tx, size_t request_count)
{
    clear(trace);
    trace->tx = tx;
    trace->sender = store_serial(tx_store(tx));
    trace->has_several = request_count > 1;
}

static struct tally *tally_of(struct trace *trace, struct tally wanted)
{
    for (size_t i = trace->tallies.count; i-- > 0;) {
        struct tally *at = &trace->tallies.items[i];
        if (at->command == wanted.command && at->error == wanted.error) {
            return at;
        }
    }
    ARRAY_PUSH(&trace->tallies, wanted);
    return &trace->tallies.items[trace->tallies.count - 1];
}

static void count_lookup(void *context, struct bytes key)
{
    const struct lookups *lookups = context;
    fiber_work(FIBER_ITEM_WORK);
    const struct object *object = tx_peek(lookups->call->tx, lookups->call->db, key);
    lookups->tally->hits += object != NULL && object->type != OBJECT_NONE;
    lookups->tally->misses += object != NULL && object->type == OBJECT_NONE;
}

static void count_call(struct trace *trace, const struct call *call, size_t reply_at)
{
    const struct buf *reply = &call->reply->buf;
    struct tally kind = {.command = call->command};
    bool failed = reply_at < reply->size && reply->data[reply_at] == '-';
    if (failed && !trace->in_script) {
        kind.error =
            statistics_error_of(bytes_of(reply->data + reply_at + 1, reply->size - reply_at - 1));
    }
    struct lookups lookups = {call, tally_of(trace, kind)};
    lookups.tally->failures += failed;
    if (call_was_blocked(call)) {
        return;
    }
    lookups.tally->calls++;
    if ((call->command->flags & (COMMAND_READONLY | COMMAND_NO_SCRIPT)) == COMMAND_READONLY) {
        command_visit_keys(call->command, call->argc, call->argv, count_lookup, &lookups);
    }
}

/* Runs a command that the client has sent. Whatever runs inside it belongs to a script. */
static void run_request(struct trace *trace, struct call *call, void (*run)(struct call *call))
{
    uint64_t started_ns = trace->has_several ? clock_now_ns(clock_system()) : 0;
    trace->in_script = true;
    run(call);
    trace->in_script = false;
    uint64_t used_ns = trace->has_several ? clock_now_ns(clock_system()) - started_ns : 0;
    if (used_ns > trace->slowest_ns) {
        trace->slowest = *call;
        trace->slowest_ns = used_ns;
    }
}

void trace_call(struct call *call, void (*run)(struct call *call))
{
    struct trace *trace = call->session->trace;
    if (trace->tx != call->tx) {
        run(call);
        return;
    }
    size_t reply_at = call->reply->buf.size;
    if (call_was_blocked(call)) {
        run(call);
        count_call(trace, call, reply_at);
        return;
    }
    if (trace->slowest.command == NULL) {
        trace->slowest = *call;
    }
    /* As in Redis, a script appears before its commands, and EXEC after them. */
    uint32_t flags = call->command->flags & (COMMAND_NO_SCRIPT | COMMAND_NO_QUEUE);
    if (flags == COMMAND_NO_SCRIPT) {
        monitor_record(&trace->lines, call, trace->sender, false);
    }
    if ((flags & COMMAND_NO_QUEUE) != 0 || trace->in_script) {
        trace->has_several |= !trace->in_script;
        run(call);
    } else {
        run_request(trace, call, run);
    }
    if (flags != COMMAND_NO_SCRIPT) {
        monitor_record(&trace->lines, call, trace->sender, trace->in_script);
    }
    count_call(trace, call, reply_at);
}

void trace_finish(struct trace *trace, enum trace_outcome outcome, uint64_t duration_us)
{
    if (trace->slowest.command != NULL && outcome == TRACE_DONE) {
        monitor_deliver(&trace->lines, trace->slowest.session, trace->sender);
    }
    if (trace->slowest.command != NULL && outcome != TRACE_REPEATED) {
        slowlog_consider(&trace->slowest, trace->sender, duration_us);
    }
    for (size_t i = 0; outcome == TRACE_DONE && i < trace->tallies.count; i++) {
        statistics_add(&trace->tallies.items[i], duration_us);
    }
    clear(trace);
}
