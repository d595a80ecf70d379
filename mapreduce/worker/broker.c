/* See broker.h. */
#include "mapreduce/worker/broker.h"

#include "base/codec.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { BATCH_BYTES = 128 * 1024 };

static bool send_all(int socket, const void *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t more = send(socket, (const uint8_t *)data + done, size - done, MSG_NOSIGNAL);
        if (more < 0 && errno != EINTR) {
            return false;
        }
        done += more > 0 ? (size_t)more : 0;
    }
    return true;
}

static bool receive_all(int socket, void *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        ssize_t more = recv(socket, (uint8_t *)data + done, size - done, 0);
        if (more == 0 || (more < 0 && errno != EINTR)) {
            return false;
        }
        done += more > 0 ? (size_t)more : 0;
    }
    return true;
}

/* One byte with space for a descriptor. */
struct file_message {
    struct msghdr header;
    struct iovec vector;
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
    char byte;
};

static void file_message_init(struct file_message *message)
{
    *message = (struct file_message){.vector = {&message->byte, 1},
                                     .header = {.msg_iov = &message->vector,
                                                .msg_iovlen = 1,
                                                .msg_control = message->control,
                                                .msg_controllen = sizeof(message->control)}};
}

/* ---- the broker ---- */

/* Sets no error, which would mask the reason why the task process has exited. */
static void exit_unless(bool connected)
{
    if (!connected) {
        _exit(1);
    }
}

static void send_file(int socket, int fd)
{
    struct file_message message;
    const struct cmsghdr control = {
        .cmsg_len = CMSG_LEN(sizeof(fd)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
    file_message_init(&message);
    memcpy(message.control, &control, sizeof(control));
    memcpy(message.control + CMSG_LEN(0), &fd, sizeof(fd));
    exit_unless(TEMP_FAILURE_RETRY(sendmsg(socket, &message.header, MSG_NOSIGNAL)) == 1);
}

struct batch {
    int socket;
    struct buf rows;
};

static void send_batch(struct batch *batch)
{
    uint32_t size = (uint32_t)batch->rows.size;
    exit_unless(send_all(batch->socket, &size, sizeof(size)) &&
                send_all(batch->socket, batch->rows.data, size));
    buf_clear(&batch->rows);
}

static void add_row(void *context, uint64_t id, struct bytes key, struct bytes value)
{
    struct batch *batch = context;
    (void)id;
    put_sized(&batch->rows, key);
    put_sized(&batch->rows, value);
    if (batch->rows.size >= BATCH_BYTES) {
        send_batch(batch);
    }
}

static void send_rows(struct task *task, int socket)
{
    struct batch batch = {.socket = socket};
    input_read(task, add_row, &batch);
    if (batch.rows.size > 0) {
        send_batch(&batch);
    }
    send_batch(&batch);
    buf_deinit(&batch.rows);
}

static void send_runs(struct task *task, int socket)
{
    struct fetcher *fetcher = fetcher_create(task);
    size_t i;
    json_t *run;
    json_array_foreach(json_object_get(task->order, "runs"), i, run)
    {
        if (task_run_is_remote(task, run)) {
            uint32_t part;
            int fd = fetcher_open(fetcher, run, &part);
            send_file(socket, fd);
            (void)close(fd);
        }
    }
    fetcher_destroy(fetcher);
}

static void store_output(struct task *task, int socket)
{
    char name[TASK_NAME_BYTES], byte;
    FILE *file = task_create_file(task, task_file_name(task, "reduce", name));
    send_file(socket, fileno(file));
    exit_unless(receive_all(socket, &byte, 1));
    task_keep_file(task, name, file);
    exit_unless(send_all(socket, &byte, 1));
}

void broker_serve(struct task *task, int socket)
{
    if (task_program_is_in_cluster(task)) {
        int fd = task_open_file(task, "program", true);
        send_file(socket, fd);
        (void)close(fd);
    }
    if (task->phase == JOB_REDUCE) {
        send_runs(task, socket);
        store_output(task, socket);
    } else if (input_path(task) == NULL) {
        send_rows(task, socket); /* input files are opened only inside the sandbox */
    }
}

/* ---- the task process ---- */

static _Noreturn void fail_disconnected(struct task *task)
{
    task_fail(task, "the process that connects the task to the cluster has exited");
}

static void receive(struct task *task, void *data, size_t size)
{
    atomic_store(&task->page->waits, true);
    if (!receive_all(task->broker, data, size)) {
        fail_disconnected(task);
    }
    atomic_store(&task->page->waits, false);
}

int broker_receive_file(struct task *task)
{
    struct file_message message;
    int fd;
    file_message_init(&message);
    bool waited = atomic_exchange(&task->page->waits, true);
    if (TEMP_FAILURE_RETRY(recvmsg(task->broker, &message.header, MSG_CMSG_CLOEXEC)) != 1) {
        fail_disconnected(task);
    }
    if (message.header.msg_controllen < CMSG_LEN(sizeof(fd))) {
        task_fail(task, "cannot receive a file: %s", strerror(EMFILE));
    }
    atomic_store(&task->page->waits, waited);
    memcpy(&fd, message.control + CMSG_LEN(0), sizeof(fd));
    return fd;
}

void broker_receive_rows(struct task *task, input_row_fn each, void *context)
{
    struct buf rows = {0};
    uint64_t done = 0;
    uint32_t size;
    for (receive(task, &size, sizeof(size)); size > 0; receive(task, &size, sizeof(size))) {
        uint8_t *data = buf_reserve(&rows, size);
        receive(task, data, size);
        struct reader reader = reader_of(bytes_of(data, size));
        while (reader_left(&reader) > 0) {
            struct bytes key = get_sized(&reader, size), value = get_sized(&reader, size);
            if (reader.failed) {
                task_fail(task, "the task received a corrupt batch of input rows");
            }
            each(context, task_id_of_key(key), key, value);
            done += key.size + value.size;
            atomic_store_explicit(&task->page->at, done, memory_order_relaxed);
        }
    }
    buf_deinit(&rows);
}

void broker_store_output(struct task *task)
{
    char byte = 0;
    if (!send_all(task->broker, &byte, 1)) {
        fail_disconnected(task);
    }
    receive(task, &byte, 1);
}
