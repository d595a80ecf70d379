/* Tickets authorize the transfer of sorted runs between workers (share.h).
 *
 * Each attempt at a task draws a random ticket. The attempt's ID, which appears in file names, is a
 * hash of it. The ticket itself is stored only in the map task's result, which other submitters
 * cannot read. A reduce task asks for map-NUMBER-TICKET-N and gets the file map-NUMBER-ATTEMPT-N.
 * The result has the ticket in its "attempt" field. */
#ifndef MAPREDUCE_TICKET_H
#define MAPREDUCE_TICKET_H

#include <stdbool.h>

enum { TICKET_DIGITS = 32 }; /* of a ticket and of an attempt ID, in hexadecimal */

void ticket_create(char ticket[TICKET_DIGITS + 1], char attempt[TICKET_DIGITS + 1]);
/* Replaces the ticket in a run's name or path by the attempt ID. False: it has no ticket. */
bool ticket_redeem(char *name);

#endif
