/* Mutation points: deliberate bugs that show that the tests detect a violated safety property.
 *
 * MUTANT(name) is the constant false, so the compiler removes the bug. Only in a build with
 * SHARDKV_MUTANTS is it true, and only if the environment variable SHARDKV_MUTANT equals `name`.
 * To read the code, take every MUTANT() as false. tests/mutants/catalogue.txt lists the names.
 *
 * Include this header only in .c files. Thread: any. */
#ifndef BASE_MUTANT_H
#define BASE_MUTANT_H

#include <stdbool.h>

#ifdef SHARDKV_MUTANTS

#include <string.h>

/* The value of SHARDKV_MUTANT, or NULL. Set before main() and constant afterwards. */
extern const char *mutant_selected;

#define MUTANT(name) (mutant_selected != NULL && strcmp(mutant_selected, #name) == 0)

#else

#define MUTANT(name) false

#endif

#endif
