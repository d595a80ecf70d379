#!/usr/bin/env python3
"""Writes a compose file: 3 controllers and groups of 3 replicas. Kept as a program because services that differ in two
numbers are better generated than copied. docker-compose.yml is what it writes without arguments."""

import argparse
import re
import shlex

HEAD = """\
# Made by: deploy/gen-compose.py{arguments}
#
# {what}, each replica with a volume of its own.
#
#   docker-compose -f deploy/{file} up -d
#   shardctl --controllers {controllers} --cluster compose{client_tls} put name value
#
{remarks}# The containers use the host's network, so that the addresses in the configs mean the same to peers and to clients.

x-replica: &replica
  image: ${{SHARDKV_IMAGE:-shardkv}}
  pull_policy: never  # the first service builds it for all
  network_mode: host
  restart: unless-stopped
  stop_grace_period: 20s
  environment:  # for shardctl in the containers, too
    SHARDKV_CLUSTER: compose
    SHARDKV_CONTROLLERS: {controllers_set}
{tls_environment}  logging:
    driver: json-file
    options: {{max-size: 50m, max-file: "4"}}

services:
"""
ONE_MACHINE = """\
# With `--profile watch` Prometheus and Grafana come too, and http://127.0.0.1:7080/d/shardkv shows what the cluster does.
# With SHARDKV_HOST set to an address of this machine that others reach, clients may be elsewhere. It has to be the same
# whenever the cluster is started.
#
"""
TLS_REMARKS = """\
# TLS: {directory} must contain ca.pem, {name}.pem and {name}.key, readable by user 999. Keep ca.key elsewhere.
#
"""
TLS_ENVIRONMENT = """\
    SHARDKV_TLS_CA: /etc/shardkv/tls/ca.pem
    SHARDKV_TLS_CERT: /etc/shardkv/tls/{name}.pem
    SHARDKV_TLS_KEY: /etc/shardkv/tls/{name}.key
"""
BUILD = """\
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      network: host  # as the containers, so that the engine needs no bridge
"""
# Each check is a process or two: 12 containers that are asked every 5 seconds take a quarter of a core.
SERVICE = """\
  {name}-{id}:
    <<: *replica
{build}    command: >-
      {program} --id {id}
      --listen {listen}
      --peers {peers}
      --data /var/lib/shardkv --metrics {metrics}{tls_mode}
    volumes: ["{name}-{id}:/var/lib/shardkv"{mounts}]
    healthcheck:
      test: ["CMD", "shardctl", "health", "{listen}"]
      interval: 30s
      timeout: 10s
      retries: 2
"""
JOIN = """\
  # Joins the groups, once; then it has nothing to do and ends.
  join:
    <<: *replica
    restart: on-failure
    init: true  # for a shell that is told to stop
    tmpfs: /var/lib/shardkv  # or each of these containers leaves an empty volume behind
    command: >-
      shardkv-join-once
      {groups}
    depends_on: [controller-1]
{volumes}\
"""
WATCH = """\
  # Only with --profile watch.
  prometheus:
    image: prom/prometheus:v2.42.0
    profiles: [watch]
    network_mode: host
    command: --config.file=/etc/prometheus/prometheus.yml --web.listen-address=127.0.0.1:7090
    volumes: ["./watch:/etc/prometheus:ro", "prometheus:/prometheus"]
  grafana:
    image: grafana/grafana:9.5.21
    profiles: [watch]
    network_mode: host
    environment:
      GF_SERVER_HTTP_ADDR: 127.0.0.1
      GF_SERVER_HTTP_PORT: 7080
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
      - ./watch/dashboard.json:/etc/shardkv/dashboard.json:ro
      - ./watch/grafana/datasources.yml:/etc/grafana/provisioning/datasources/shardkv.yml:ro
      - ./watch/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/shardkv.yml:ro
"""

HOST = "${SHARDKV_HOST:-127.0.0.1}"
REPLICAS = 3
GROUPS_MAX = 9  # a group's ports are a hundred above those of the one before
METRICS_HOST = "127.0.0.1"  # read by Prometheus on this very machine (deploy/watch/prometheus.yml)
METRICS_PORTS = 50  # this much above the port of the server


def port(group, replica):
    return 7000 + 100 * group + replica


class Cluster:
    """Replica i of every group and of the controllers (group 0) runs on hosts[i - 1]."""

    def __init__(self, hosts, groups, machine, tls_directory: str | None = None, tls_mode: str | None = None):
        # The directory is mounted, because a file that is mounted alone would miss a renewal.
        self.tls_mount = f'"{tls_directory}:/etc/shardkv/tls:ro"' if tls_directory else ""
        self.tls_mode = tls_mode
        self.hosts = hosts
        self.groups = range(1, groups + 1)
        self.here = [machine] if machine else range(1, REPLICAS + 1)

    def addresses(self, group):
        return [f"{host}:{port(group, i)}" for i, host in enumerate(self.hosts, 1)]

    def service(self, group, i):
        addresses = self.addresses(group)
        return SERVICE.format(
            name=f"group{group}" if group else "controller",
            id=i,
            build=BUILD if (group, i) == (0, self.here[0]) else "",
            program=f"shardkv --group {group}" if group else "shardctrler --shards 64",
            listen=addresses[i - 1],
            peers=",".join(f"{id}={address}" for id, address in enumerate(addresses, 1)),
            metrics=f"{METRICS_HOST}:{port(group, i) + METRICS_PORTS}",
            mounts=f", {self.tls_mount}" if self.tls_mount else "",
            tls_mode=f" --tls-mode {self.tls_mode}" if self.tls_mode else "",
        )

    def services(self):
        text = "".join(self.service(group, i) for group in (0, *self.groups) for i in self.here)
        if 1 in self.here:
            joins = "\n      ".join(f"{group}={','.join(self.addresses(group))}" for group in self.groups)
            text += JOIN.format(groups=joins, volumes=f"    volumes: [{self.tls_mount}]\n" if self.tls_mount else "")
        return text

    def volumes(self):
        return [f"{f'group{group}' if group else 'controller'}-{i}" for group in (0, *self.groups) for i in self.here]


def check_tls(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Validates the TLS options and fills in their defaults."""
    if options.tls is None:
        if options.tls_name is not None or options.tls_mode is not None:
            parser.error("--tls-name and --tls-mode need --tls DIR")
        return
    if not re.fullmatch(r'[^:$"\\\x00-\x1f]+', options.tls):
        parser.error(f"--tls: Compose cannot mount '{options.tls}'; use a path without :, $, \" or \\")
    if not options.tls.startswith(("/", "./", "../", "~/")):
        options.tls = "./" + options.tls  # Compose takes a bare name for a volume
    if options.tls_name is None:
        options.tls_name = options.machines[options.this - 1] if options.machines else "server"
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._@-]*", options.tls_name):
        parser.error(f"'{options.tls_name}' is not a certificate name; set --tls-name to the NAME of NAME.pem")


def parse():
    parser = argparse.ArgumentParser(
        description="Writes a compose file to standard output: 3 controllers and groups of 3 replicas, all on one "
        "machine, or what belongs on one of three."
    )
    parser.add_argument("--groups", type=int, default=3, metavar="N", help="how many groups, from 1 to 9 (3)")
    parser.add_argument("--machines", metavar="A,B,C", help="names or addresses by which the three reach each other")
    parser.add_argument("--this", type=int, metavar="N", help="write what runs on the first, second or third of them")
    parser.add_argument(
        "--tls", metavar="DIR", help="use mutual TLS with ca.pem, NAME.pem and NAME.key from this directory, as "
        "certs.sh writes them; a relative path starts at the compose file's directory"
    )
    parser.add_argument(
        "--tls-name", metavar="NAME", help="the certificate's name (this machine's entry in --machines, or else 'server')"
    )
    parser.add_argument(
        "--tls-mode", choices=["optional", "required"], help="'optional' also accepts plaintext, while you switch TLS on"
    )
    options = parser.parse_args()
    if not 1 <= options.groups <= GROUPS_MAX:
        parser.error(f"--groups: {options.groups} is not from 1 to {GROUPS_MAX}")
    if (options.machines is None) != (options.this is None):
        parser.error("--machines and --this go together")
    if options.machines is not None:
        options.machines = options.machines.split(",")
        for host in options.machines:
            if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\]", host):
                parser.error(f"--machines: '{host}' is no name or address of a machine")
        if len(set(options.machines)) != REPLICAS or len(options.machines) != REPLICAS:
            parser.error(f"--machines: give {REPLICAS} different ones, as A,B,C")
        if not 1 <= options.this <= REPLICAS:
            parser.error(f"--this: {options.this} is not from 1 to {REPLICAS}")
    check_tls(parser, options)
    return options


def main():
    options = parse()
    cluster = Cluster(options.machines or [HOST] * REPLICAS, options.groups, options.this, options.tls, options.tls_mode)
    arguments = f" --groups {options.groups}" if options.groups != 3 else ""
    what = f"3 controllers and {options.groups} group{'s' if options.groups > 1 else ''} of 3 replicas"
    if options.machines:
        arguments += f" --machines {','.join(options.machines)} --this {options.this}"
        what = f"What runs on machine {options.this} of {what}"
    remarks = "" if options.machines else ONE_MACHINE
    if options.tls:
        arguments += f" --tls {shlex.quote(options.tls)} --tls-name {options.tls_name}"
        arguments += f" --tls-mode {options.tls_mode}" if options.tls_mode else ""
        remarks += TLS_REMARKS.format(directory=options.tls, name=options.tls_name)
    controllers = ",".join(cluster.addresses(0))
    text = HEAD.format(
        arguments=arguments,
        what=what,
        file=f"machine-{options.this}.yml" if options.machines else "docker-compose.yml",
        controllers=controllers.replace(HOST, "127.0.0.1"),
        controllers_set=controllers,
        remarks=remarks,
        client_tls=" --tls-ca ca.pem --tls-cert USER.pem --tls-key USER.key" if options.tls else "",
        tls_environment=TLS_ENVIRONMENT.format(name=options.tls_name) if options.tls else "",
    )
    text += cluster.services()
    volumes = cluster.volumes()
    if not options.machines:
        text += WATCH
        volumes.append("prometheus")
    print(text + "\nvolumes:\n" + "\n".join(f"  {name}:" for name in volumes))


if __name__ == "__main__":
    main()
