skv_room(NAME interpose USES base)
