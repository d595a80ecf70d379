# CLIENT TRACKING.
skv_room(NAME gateway/redis/tracking
    USES gateway/redis/pubsub)
