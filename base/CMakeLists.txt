skv_room(NAME base)
