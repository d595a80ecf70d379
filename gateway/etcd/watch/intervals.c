#include "gateway/etcd/watch/intervals.h"

#include "base/assert.h"

static bool is_before_end(struct bytes key, struct bytes end)
{
    return end.size == 0 || bytes_compare(key, end) < 0;
}

bool interval_contains(const struct interval *interval, struct bytes key)
{
    return bytes_compare(interval->start, key) <= 0 && is_before_end(key, interval->end);
}

static bool precedes(const struct interval *a, const struct interval *b)
{
    int order = bytes_compare(a->start, b->start);
    return order != 0 ? order < 0 : (uintptr_t)a < (uintptr_t)b;
}

static void include_end(struct interval *node, const struct interval *child)
{
    if (child != NULL && node->end_max.size > 0 && is_before_end(node->end_max, child->end_max)) {
        node->end_max = child->end_max;
    }
}

static struct interval *updated(struct interval *node)
{
    node->end_max = node->end;
    include_end(node, node->left);
    include_end(node, node->right);
    return node;
}

/* NOLINTBEGIN(misc-no-recursion): random priorities keep the depth logarithmic. */

static void split(struct interval *root, const struct interval *at, struct interval **before,
                  struct interval **after)
{
    if (root == NULL) {
        *before = *after = NULL;
    } else if (precedes(root, at)) {
        split(root->right, at, &root->right, after);
        *before = updated(root);
    } else {
        split(root->left, at, before, &root->left);
        *after = updated(root);
    }
}

static struct interval *join(struct interval *before, struct interval *after)
{
    if (before == NULL || after == NULL) {
        return before != NULL ? before : after;
    }
    if (before->priority > after->priority) {
        before->right = join(before->right, after);
        return updated(before);
    }
    after->left = join(before, after->left);
    return updated(after);
}

struct interval *intervals_add(struct interval *root, struct interval *interval)
{
    if (root == NULL || interval->priority > root->priority) {
        split(root, interval, &interval->left, &interval->right);
        return updated(interval);
    }
    struct interval **child = precedes(interval, root) ? &root->left : &root->right;
    *child = intervals_add(*child, interval);
    return updated(root);
}

struct interval *intervals_remove(struct interval *root, struct interval *interval)
{
    ASSERT(root != NULL);
    if (root == interval) {
        return join(root->left, root->right);
    }
    struct interval **child = precedes(interval, root) ? &root->left : &root->right;
    *child = intervals_remove(*child, interval);
    return updated(root);
}

void intervals_find(struct interval *root, struct bytes key, interval_visit_fn visit, void *context)
{
    for (; root != NULL && is_before_end(key, root->end_max); root = root->right) {
        intervals_find(root->left, key, visit, context);
        if (bytes_compare(key, root->start) < 0) {
            return;
        }
        if (is_before_end(key, root->end)) {
            visit(context, root);
        }
    }
}

/* NOLINTEND(misc-no-recursion) */
