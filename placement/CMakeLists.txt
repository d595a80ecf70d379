skv_room(NAME placement USES base proto)
