/* INFO. */
#ifndef REDIS_SERVER_COMMANDS_INFO_COMMANDS_H
#define REDIS_SERVER_COMMANDS_INFO_COMMANDS_H

/* Samples the rates that INFO reports. Call it about once a second. */
void info_tick(void);

#endif
