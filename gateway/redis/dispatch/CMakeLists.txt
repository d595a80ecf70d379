# Sessions, and the scheduling of their commands in transactions.
skv_room(NAME gateway/redis/dispatch
    USES gateway/redis/activity gateway/redis/tracking gateway/redis/script
    LIBRARIES PkgConfig::EVENT)
