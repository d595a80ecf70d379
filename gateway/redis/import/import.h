/* `shardkv-redis import`: copies Redis data into a gateway (docs/internals/redis-gateway.md). */
#ifndef REDIS_IMPORT_IMPORT_H
#define REDIS_IMPORT_IMPORT_H

/* argv[0] is "import". Returns the exit code. It does not use the event loop. */
int import_main(int argc, char **argv);

#endif
