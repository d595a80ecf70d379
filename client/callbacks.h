/* Brackets the calls into the application, for skv_stop_callbacks. Any thread; may be nested. */
#ifndef CLIENT_CALLBACKS_H
#define CLIENT_CALLBACKS_H

#include <stdbool.h>

/* False: callbacks have been stopped. Call client__callbacks_end in either case. */
bool client__callbacks_begin(void);
void client__callbacks_end(void);

#endif
