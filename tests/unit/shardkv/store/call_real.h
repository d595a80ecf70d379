/* For a test that replaces a void function of RocksDB: calls the library's own. */
#ifndef TESTS_UNIT_STORE_CALL_REAL_H
#define TESTS_UNIT_STORE_CALL_REAL_H

#include <dlfcn.h>
#include <string.h>

#define CALL_REAL(name, ...)                                                                       \
    do {                                                                                           \
        __typeof__(name) *real;                                                                    \
        void *symbol = dlsym(RTLD_NEXT, #name);                                                    \
        memcpy(&real, &symbol, sizeof(real));                                                      \
        real(__VA_ARGS__);                                                                         \
    } while (0)

#endif
