# RESP: the parser of requests, and the encoder of replies.
skv_room(NAME gateway/redis/protocol
    USES base gateway/common)
