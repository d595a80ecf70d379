skv_room(NAME agent EXCEPT "^web/"
    USES base proto rpc auth placement control client api server monitor agent/web)
