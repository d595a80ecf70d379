/* See mutant.h. */
#include "base/mutant.h"

#include <stdlib.h>

#ifdef SHARDKV_MUTANTS

const char *mutant_selected;

__attribute__((constructor)) static void select_mutant(void)
{
    mutant_selected = getenv("SHARDKV_MUTANT");
}

#endif
