skv_room(NAME client EXCEPT "^(ctl|examples)/"
    USES base proto rpc)
skv_binary(NAME shardctl
    SOURCES ctl/backup/command.c
            ctl/backup/follow.c ctl/backup/list.c

            ctl/backup/pass.c ctl/backup/prepare.c ctl/backup/prune.c
 ctl/backup/restore.c
            ctl/backup/restore_floor.c ctl/backup/take.c
 ctl/backup/verify.c
 ctl/backup/summary.c ctl/export_probe.c ctl/export_snapshot.c ctl/shard_floor.c
            ctl/balance.c ctl/config.c ctl/config_file.c ctl/config_groups.c ctl/config_plan.c ctl/ctl.c ctl/dry_run.c ctl/export.c ctl/export_shard.c ctl/health.c ctl/join_check.c ctl/judge.c ctl/kv.c ctl/list.c ctl/load.c ctl/main.c ctl/member.c ctl/moves.c ctl/moves_history.c ctl/moves_time.c ctl/output.c
            ctl/progress.c ctl/quota.c ctl/roles.c ctl/roles_lost.c
 ctl/scrub.c ctl/settle.c ctl/shards.c ctl/status.c ctl/top.c ctl/top_layout.c ctl/top_screen.c ctl/txn.c ctl/upgrade.c ctl/view.c ctl/watch.c ctl/words.c
    USES client backup formats auth proto rpc base
    LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO)
include(install/install.cmake)
include(python/install.cmake)
