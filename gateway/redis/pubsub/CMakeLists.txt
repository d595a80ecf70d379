# Publish and subscribe across gateways.
skv_room(NAME gateway/redis/pubsub
    USES gateway/redis/events)
