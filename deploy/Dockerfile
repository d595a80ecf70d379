# The Debian packages shardkv and shardctl, made of these sources and installed. From the root of the source:
#
#   docker build -f deploy/Dockerfile -t shardkv .

# Debian 12's CMake is too old.
FROM mambaorg/micromamba:2 AS cmake
USER root
RUN micromamba create --yes --quiet --prefix /opt/cmake --override-channels --channel conda-forge cmake=4.4

FROM debian:bookworm-slim AS build
WORKDIR /src
COPY deploy/install-packages.sh deploy/
RUN deploy/install-packages.sh build image
COPY --from=cmake /opt/cmake /opt/cmake
RUN ln -s /opt/cmake/bin/cmake /usr/local/bin/
COPY . .
RUN CC=clang-22 DEB_BUILD_OPTIONS=noautodbgsym deploy/package.sh /packages

FROM debian:bookworm-slim
COPY --from=build /packages/shardkv_*.deb /packages/shardctl_*.deb /tmp/packages/
# The user's number stays the same for ever, since it owns the volumes: so it is there before the package chooses one.
# Without systemd-standalone-sysusers apt would bring all of systemd. The links are for who names the programs by path.
RUN groupadd --system --gid 999 shardkv \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/shardkv --no-create-home shardkv \
    && install -d -o shardkv -g shardkv -m 0700 /var/lib/shardkv /etc/shardkv/tls \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates openssl \
        systemd-standalone-sysusers /tmp/packages/*.deb \
    && rm -rf /tmp/packages /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/*-old /var/log/apt /var/log/dpkg.log \
    && ln -s /usr/bin/shardkv /usr/bin/shardctrler /usr/bin/shardctl /usr/bin/shardkv-worker /usr/bin/shardkv-redis \
        /usr/bin/shardkv-etcd /usr/local/bin/
COPY deploy/certs.sh /usr/local/bin/shardkv-certs
COPY deploy/certs-once.sh /usr/local/bin/shardkv-certs-once
COPY deploy/join-once.sh /usr/local/bin/shardkv-join-once
COPY deploy/health-check.sh /usr/local/bin/shardkv-health-check
# Large buffers in large pages: with values of megabytes half of the time went into bringing in small ones.
ENV GLIBC_TUNABLES=glibc.malloc.hugetlb=1
# By number, so that Kubernetes (runAsNonRoot) can tell that it is not root.
USER 999:999
VOLUME /var/lib/shardkv
# The process ends in order on SIGTERM: it hands leadership over first.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=30s --timeout=20s --start-period=3m CMD ["shardkv-health-check"]
CMD ["shardctl", "--help"]
