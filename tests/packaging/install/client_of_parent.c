/* A library of somebody else's, whose target has the name of one of shardkv's rooms. */
int client_of_parent(void);
int client_of_parent(void)
{
    return 0;
}
