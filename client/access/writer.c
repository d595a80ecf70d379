/* See writer.h. */
#include "client/access/writer.h"

#include "client/client_internal.h"

void client_declare_gateway(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    router_set_writer(client->router, WRITER_GATEWAY);
    pthread_mutex_unlock(&client->mutex);
}

enum writer client_writer(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    enum writer writer = router_writer(client->router);
    pthread_mutex_unlock(&client->mutex);
    return writer;
}
