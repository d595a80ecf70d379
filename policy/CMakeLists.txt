skv_room(NAME policy USES base proto)
