skv_room(NAME client EXCEPT "^(ctl|examples)/"
    USES base proto rpc)
skv_binary(NAME shardctl
    SOURCES ctl/backup/catalog.c ctl/backup/class_rows.c ctl/backup/command.c ctl/backup/filler.c ctl/backup/folder_check.c
            ctl/backup/follow.c ctl/backup/journal.c ctl/backup/journal_file.c ctl/backup/list.c ctl/backup/manifest.c ctl/backup/moment.c
            ctl/backup/mark.c ctl/backup/txn_cut.c
            ctl/backup/pass.c ctl/backup/past.c ctl/backup/place.c ctl/backup/place_bucket.c ctl/backup/place_folder.c ctl/backup/prepare.c ctl/backup/prune.c
            ctl/backup/rate.c ctl/backup/restore.c ctl/backup/s3_access.c ctl/backup/s3_client.c ctl/backup/s3_xml.c ctl/backup/shard_copy.c ctl/backup/shard_file.c ctl/backup/shard_rows.c
            ctl/backup/restore_floor.c ctl/backup/spread.c ctl/backup/take.c
            ctl/backup/turns.c ctl/backup/verify.c ctl/backup/when.c
            ctl/backup/pin.c ctl/backup/summary.c ctl/export_probe.c ctl/export_snapshot.c ctl/shard_floor.c
            ctl/balance.c ctl/config.c ctl/config_file.c ctl/config_groups.c ctl/config_plan.c ctl/ctl.c ctl/dry_run.c ctl/export.c ctl/export_shard.c ctl/health.c ctl/join_check.c ctl/judge.c ctl/kv.c ctl/list.c ctl/load.c ctl/main.c ctl/member.c ctl/moves.c ctl/moves_history.c ctl/moves_time.c ctl/output.c
            ctl/progress.c ctl/quota.c ctl/roles.c ctl/roles_lost.c
 ctl/scrub.c ctl/settle.c ctl/shards.c ctl/status.c ctl/top.c ctl/top_layout.c ctl/top_screen.c ctl/txn.c ctl/upgrade.c ctl/view.c ctl/watch.c ctl/words.c
    USES client formats auth proto rpc base
    LIBRARIES PkgConfig::JANSSON PkgConfig::CURL PkgConfig::CRYPTO)
include(install/install.cmake)
include(python/install.cmake)
