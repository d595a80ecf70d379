/* The layout of MapReduce keys, as far as servers need it for authorization (server/auth/job_access.h).
 * mapreduce/job.h describes the records.
 *
 *   {mapreduce}KIND/ID...                 a record
 *   {mapreduce:ID...                      a chunk of the program or of staged output
 *   {mapreduce}may/ID/ACTION/USER PREFIX  a permission query; never stored
 *
 * An ID is a serial number, optionally followed by '-' and the owner tag, a hash of the submitter's
 * user name. The tag has a fixed offset, so all keys that extend a prefix with a complete tag have
 * the same owner. */
#ifndef PROTO_JOB_KEYS_H
#define PROTO_JOB_KEYS_H

#define JOB_OWN_PREFIX   "{mapreduce" /* of all keys that MapReduce reserves */
#define JOB_TAG          JOB_OWN_PREFIX "}"
#define JOB_FILE_PREFIX  JOB_OWN_PREFIX ":"
#define JOB_QUERY_PREFIX JOB_TAG "may/"

/* A get of a query key fails with ERR_DENIED unless USER owns ID, may submit jobs, and ... */
#define JOB_ACTION_RUN    "run"    /* nothing else */
#define JOB_ACTION_SUBMIT "submit" /* is the caller */
#define JOB_ACTION_READ   "read"   /* may read all keys with PREFIX */
#define JOB_ACTION_WRITE  "write"  /* may write them */

/* Its members may use the records of all jobs. An administrator creates it like any other role. */
#define JOB_WORKER_ROLE "mapreduce-worker"

#define JOB_ID_ALPHABET "0123456789abcdef-"
enum {
    JOB_SERIAL_BYTES = 21,
    JOB_OWNER_TAG_BYTES = 24,
    JOB_OWNED_ID_BYTES = JOB_SERIAL_BYTES + 1 + JOB_OWNER_TAG_BYTES,
    JOB_QUERY_PREFIX_BYTES_MAX = 256, /* no permission has a longer prefix */
};

#endif
