skv_room(NAME cluster/placement USES base proto)
