/* `shardkv-redis export`: saves the file that a gateway sends (sync_commands.c). */
#ifndef REDIS_EXPORT_CLIENT_H
#define REDIS_EXPORT_CLIENT_H

/* argv[0] is "export". Returns the exit code. */
int export_main(int argc, char **argv);

#endif
