# The source of keyspace notifications, and their setting.
skv_room(NAME gateway/redis/events
    USES gateway/redis/commands)
