/* `shardkv-etcd import` (docs/operations/etcd-import.md). */
#ifndef GATEWAY_ETCD_IMPORT_IMPORT_H
#define GATEWAY_ETCD_IMPORT_IMPORT_H

/* argv[0] is "import". It returns an exit code, or exits itself. */
int etcd_import_main(int argc, char **argv);

#endif
