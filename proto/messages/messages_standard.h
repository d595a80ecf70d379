/* What every gRPC server may be asked, whatever it serves: whether it does, and what its
 * services are (grpc/health, grpc/reflection). The conventions are those of messages.h: decoded
 * texts are views into the bytes. */
#ifndef PROTO_MESSAGES_STANDARD_H
#define PROTO_MESSAGES_STANDARD_H

#include "base/bytes.h"
#include "base/error.h"

enum { SYMBOL_BYTES_MAX = 1024 }; /* of a service, file or symbol that is asked for */

enum health_status {
    HEALTH_SERVING = 1,
    HEALTH_NOT_SERVING = 2,
    HEALTH_SERVICE_UNKNOWN = 3,
};
int msg_health_request_decode(struct bytes bytes, struct bytes *service) MUST_USE;
void msg_health_response_encode(enum health_status status, struct buf *out);

enum reflection_kind {
    REFLECTION_NOTHING, /* that this version knows */
    REFLECTION_FILE,
    REFLECTION_SYMBOL,
    REFLECTION_EXTENSION,
    REFLECTION_EXTENSIONS_OF_TYPE,
    REFLECTION_SERVICES,
};
struct msg_reflection_request {
    enum reflection_kind kind;
    struct bytes text; /* what is asked for, where there is something */
};
int msg_reflection_request_decode(struct bytes bytes, struct msg_reflection_request *out) MUST_USE;

/* Answers. Each repeats the request as it came. */
void msg_reflection_file_encode(struct bytes request, struct bytes file, struct buf *out);
void msg_reflection_services_encode(struct bytes request, const struct bytes *names, uint32_t count,
                                    struct buf *out);
/* That there are none. */
void msg_reflection_extensions_encode(struct bytes request, struct bytes type, struct buf *out);
/* `status` is gRPC's. */
void msg_reflection_error_encode(struct bytes request, int32_t status, const char *text,
                                 struct buf *out);

#endif
