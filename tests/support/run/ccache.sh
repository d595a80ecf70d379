#!/bin/sh
# The compiler launcher of tests/support/run/builds.sh. With it, clones in different directories share their ccache entries:
# neither ccache's keys nor the objects contain the path of the project's root.
root=${0%/tests/support/run/ccache.sh}
# Without the depend mode, ccache runs the preprocessor once more on each miss, which adds a quarter to a first build.
CCACHE_BASEDIR=$root CCACHE_DEPEND=1 exec ccache "$@" -fdebug-prefix-map="$root"=. -fmacro-prefix-map="$root"=.
