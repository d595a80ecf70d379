/* After a batch has timed out, finds the requests whose own keys are unavailable. Running the requests
 * one by one would take a timeout for each. */
#include "gateway/redis/dispatch/internal.h"

#include "base/min_max.h"
#include "gateway/redis/storage/layout.h"

enum { PROBES_MAX = 2048, PROBE_TIMEOUT_MS = 1000 };

struct probe {
    struct session_state *state;
    struct request *request;
    struct buf head;
};

struct survey {
    struct probe next; /* without a head */
    ARRAY(struct probe) probes;
};

static void add_probe(void *context, struct bytes key)
{
    struct survey *survey = context;
    if (survey->probes.count < PROBES_MAX && layout_key_fits(key)) {
        struct probe probe = survey->next;
        layout_head(&probe.head, probe.state->session.db, key);
        ARRAY_PUSH(&survey->probes, probe);
    }
}

static void add_turn(struct survey *survey, struct session_state *state)
{
    struct request *request = state->queue.first;
    for (size_t i = 0; i < state->turn.request_count; i++, request = request->next) {
        survey->next = (struct probe){.state = state, .request = request};
        command_visit_keys(request->command, request->argc, request->argv, add_probe, survey);
    }
    for (request = state->multi.queue.first; request != NULL; request = request->next) {
        command_visit_keys(request->command, request->argc, request->argv, add_probe, survey);
    }
}

bool outage_abort_affected(struct batch *batch, const char *error)
{
    struct survey survey = {0};
    for (struct session_state *state = TAILQ_FIRST(&batch->sessions); state != NULL;
         state = TAILQ_NEXT(state, link)) {
        add_turn(&survey, state);
    }
    size_t count = survey.probes.count;
    struct probe *probes = survey.probes.items;
    struct skv_command *commands = mem_calloc(count, sizeof(*commands));
    struct skv_result *results = mem_calloc(count, sizeof(*results));
    uint32_t timeout_ms = (uint32_t)min_of(store_timeout_ms(batch->store), PROBE_TIMEOUT_MS);
    for (size_t i = 0; i < count; i++) {
        commands[i] = (struct skv_command){.op = SKV_TTL,
                                           .key = probes[i].head.data,
                                           .key_size = probes[i].head.size,
                                           .timeout_ms = timeout_ms};
    }
    (void)store_run(batch->store, commands, count, results);
    bool found = false;
    for (size_t i = 0; i < count; i++) {
        if (store_is_outage(results[i].code)) {
            batch_abort_request(probes[i].state, probes[i].request, error);
            found = true;
        }
        skv_result_free(&results[i]);
        buf_deinit(&probes[i].head);
    }
    free(results);
    free(commands);
    ARRAY_DEINIT(&survey.probes);
    return found;
}
