/* Overrides rocksdb::crc32c::Extend, which checksums every large value that RocksDB reads or writes.
 * Debian builds it without the processor's CRC instruction. The checksums are identical, so files
 * do not depend on the override. x86-64 only. Any thread. */
#ifndef INTERPOSE_STORE_CRC32C_H
#define INTERPOSE_STORE_CRC32C_H

#define STORE_CRC32C_SYMBOL "_ZN7rocksdb6crc32c6ExtendEjPKcm"

/* A call makes the linker include the override. It has no other effect. */
void store_crc32c_link(void);

#endif
