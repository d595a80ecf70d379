/* INFO. */
#ifndef REDIS_COMMANDS_SERVER_INFO_COMMANDS_H
#define REDIS_COMMANDS_SERVER_INFO_COMMANDS_H

/* Samples the rates that INFO reports. Call it about once a second. */
void info_tick(void);

#endif
