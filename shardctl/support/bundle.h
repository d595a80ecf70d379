/* shardctl support-bundle. Thread: main. */
#ifndef SHARDCTL_SUPPORT_BUNDLE_H
#define SHARDCTL_SUPPORT_BUNDLE_H

#include "shardctl/ctl.h"

int ctl_support_bundle(struct ctl *ctl, int argc, char **argv);

#endif
