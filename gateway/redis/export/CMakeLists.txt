# The export of snapshots, and its client.
skv_room(NAME gateway/redis/export
    USES gateway/redis/script gateway/redis/import)
