# MONITOR, SLOWLOG and the statistics of commands.
skv_room(NAME gateway/redis/activity
    USES gateway/redis/commands)
