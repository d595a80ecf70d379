skv_room(NAME cluster/policy USES base proto)
