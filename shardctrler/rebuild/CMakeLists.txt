# Nodes use this module. The controller's own headers stay hidden from them.
skv_room(NAME shardctrler/rebuild USES base proto cluster/policy cluster/placement cluster/control)
skv__uses(shardctrler-rebuild PRIVATE shardctrler)
