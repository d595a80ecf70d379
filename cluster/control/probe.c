/* See probe.h. */
#include "cluster/control/probe.h"

#include "client/client_rpc.h"
#include "cluster/control/json_call.h"
#include "cluster/placement/topology.h"
#include "proto/methods.h"

#include <semaphore.h>

struct question {
    struct probe *probe;
    struct rpc_channel *channel;
    sem_t *answered;
};

static void read_search_answer(struct probe *probe, const json_t *body)
{
    uint64_t port = json_uint(body, "port");
    bool has_controller = port >= TOPOLOGY_PORT_FIRST && port < TOPOLOGY_PORT_END;
    probe->id = json_uint(body, "id");
    probe->controller_id = has_controller ? json_uint(body, "controller") : 0;
    probe->controller_port_offset = has_controller ? (uint32_t)port : 0;
    (void)snprintf(probe->host, ADDRESS_BYTES_MAX, "%s", json_text(body, "host"));
    (void)snprintf(probe->former_host, ADDRESS_BYTES_MAX, "%s", json_text(body, "former_host"));
    for (size_t i = 0; i < PROBE_SEARCHERS; i++) {
        const char *text = json_string_value(json_array_get(json_object_get(body, "searchers"), i));
        (void)snprintf(probe->searchers[i], ADDRESS_BYTES_MAX, "%s", text != NULL ? text : "");
    }
}

static int read_answer(struct probe *probe, const json_t *body)
{
    probe->is_member = json_flag(body, "member");
    probe->cores = (uint16_t)json_uint(body, "cores");
    probe->memory_bytes = json_uint(body, "memory_bytes");
    probe->run_id = json_uint(body, "run");
    read_search_answer(probe, body);
    const json_t *nonces = json_object_get(body, "nonces");
    for (size_t i = 0; i < PROBE_NONCES; i++) {
        probe->nonces[i] = (uint64_t)json_integer_value(json_array_get(nonces, i));
    }
    int error = topology_parse_address(bytes_of_string(json_text(body, "address")), probe->node);
    error = error != 0
                ? error
                : topology_parse_address(bytes_of_string(json_text(body, "seed")), probe->seed);
    return error != 0 ? ERR_PROTOCOL : 0;
}

void probe_take_result(struct probe *probe, const struct rpc_result *result)
{
    struct msg_json_response response = {};
    json_t *body = NULL;
    int error = result->error;
    error = error != 0 ? error
                       : json_response_parse(METHOD_NODE_PROBE, result->reply, &response, &body);
    probe->error = error != 0 ? error : read_answer(probe, body);
    json_decref(body);
    const char *text =
        result->error != 0 ? client__plain_text(result->text) : response.header.message;
    (void)snprintf(probe->text, sizeof(probe->text), "%s",
                   text[0] != '\0' ? text : err_text(probe->error));
}

static void answered(void *context, const struct rpc_result *result)
{
    struct question *question = context;
    probe_take_result(question->probe, result);
    (void)sem_post(question->answered);
}

static void ask_all(struct rpc *rpc, uint32_t port_offset, const json_t *body, struct probe *probes,
                    size_t count, uint64_t timeout_ns)
{
    struct question *questions = mem_calloc(count + 1, sizeof(*questions));
    uint64_t deadline_ns = clock_now_ns(clock_system()) + timeout_ns;
    sem_t done;
    (void)sem_init(&done, 0, 0);
    for (size_t i = 0; i < count; i++) {
        struct question *question = &questions[i];
        struct buf request = {0};
        char address[ADDRESS_BYTES_MAX];
        *question = (struct question){.probe = &probes[i], .answered = &done};
        json_request_encode(METHOD_NODE_PROBE, body, &request);
        topology_address(probes[i].address, port_offset, address);
        int error = rpc_channel_create(rpc, address, &question->channel);
        error = error != 0 ? error
                           : rpc_call_start(question->channel, METHOD_NODE_PROBE, &request,
                                            deadline_ns, answered, question, NULL);
        if (error != 0) {
            answered(question, &(struct rpc_result){.error = error, .text = ""});
        }
        buf_deinit(&request);
    }
    for (size_t i = 0; i < count; i++) {
        while (sem_wait(&done) != 0) {
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (questions[i].channel != NULL) {
            rpc_channel_destroy(questions[i].channel);
        }
    }
    (void)sem_destroy(&done);
    free(questions);
}

void probe_nodes(struct rpc *rpc, uint32_t port_offset, struct probe *probes, size_t count)
{
    ask_all(rpc, port_offset, NULL, probes, count, NS_PER_S);
}

void probe_nodes_within(struct rpc *rpc, uint32_t port_offset, struct probe *probes, size_t count,
                        uint64_t timeout_ns)
{
    ask_all(rpc, port_offset, NULL, probes, count, timeout_ns);
}

void probe_search(struct rpc *rpc, uint32_t port_offset, const char *from, struct probe *probes,
                  size_t count)
{
    json_t *body = json_pack("{s:b, s:s}", "search", true, "from", from);
    ask_all(rpc, port_offset, body, probes, count, NS_PER_S);
    json_decref(body);
}
