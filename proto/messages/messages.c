/* The helpers of messages.h for filling messages. */
#include "proto/messages/messages.h"

#include "proto/messages/wire.h"

void msg_response_header_set(struct msg_response_header *header, int error, const char *message)
{
    const char *text = message != NULL ? message : error != 0 ? err_text(error) : "";
    size_t size = strnlen(text, sizeof(header->message) - 1);
    while (size > 0 && (text[size] & 0xc0) == 0x80) { /* cut between characters */
        size--;
    }
    header->error = error;
    memmove(header->message, text, size);
    header->message[size] = '\0';
    wire_text_clean(header->message, size);
}

void msg_route_from_config(struct msg_route *route, const struct config *config, uint32_t shard)
{
    ASSERT_CMP(shard, <, config->shard_count);
    route->config_number = config->number;
    route->shard = shard;
    msg_route_to_group(route, config, config->owners[shard]);
}

void msg_route_to_group(struct msg_route *route, const struct config *config, uint64_t group_id)
{
    route->group_id = group_id;
    route->address_count = 0;
    const struct config_group *group = config_find_group(config, route->group_id);
    route->instance_id = group != NULL ? group->foundation : 0;
    if (group == NULL) {
        return;
    }
    for (uint32_t i = 0; i < group->replica_count; i++) {
        memcpy(route->addresses[i], group->replicas[i].address, ADDRESS_BYTES_MAX);
    }
    route->address_count = group->replica_count;
}

void msg_clean_text(char *text)
{
    wire_text_clean(text, strlen(text));
}

void msg_numbers_add(struct msg_numbers *list, uint64_t number)
{
    list->items = wire_array_add(list->items, list->count, sizeof(*list->items));
    list->items[list->count++] = number;
}

void msg_views_add(struct msg_views *list, struct bytes view)
{
    list->items = wire_array_add(list->items, list->count, sizeof(*list->items));
    list->items[list->count++] = view;
}

void msg_views_place(struct msg_views *list, const struct buf *bytes)
{
    size_t offset = 0;
    for (uint32_t i = 0; i < list->count && bytes->size > 0; i++) {
        list->items[i].data = bytes->data + offset;
        offset += list->items[i].size;
    }
}

int msg_json_request_decode_up_to(struct bytes input, size_t json_bytes_max,
                                  struct msg_json_request *out)
{
    int error = msg_json_request_decode(input, out);
    error = error == 0 && out->json.size > json_bytes_max ? ERR_TOO_LARGE : error;
    if (error != 0) {
        *out = (struct msg_json_request){};
    }
    return error;
}
