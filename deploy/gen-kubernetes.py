#!/usr/bin/env python3
"""Writes manifests for Kubernetes (1.31 or later): 3 controllers and groups of 3 replicas. kubernetes.yml is what it
writes without arguments."""

import argparse
import re

HEAD = """\
# Made by: deploy/gen-kubernetes.py{arguments}
#
# 3 controllers and {groups} group{s} of 3 replicas, each with a volume of {storage}, in the namespace {namespace}.
#
#   docker build -f deploy/Dockerfile -t shardkv .          and bring the image to where your nodes find it
#   kubectl apply -f deploy/kubernetes.yml
#   kubectl -n {namespace} exec shardctrler-1 -- shardctl put greeting hello
#
# Programs in this Kubernetes reach it with SHARDKV_CLUSTER and SHARDKV_CONTROLLERS as in the config map.
apiVersion: v1
kind: Namespace
metadata: {{name: {namespace}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: shardkv, namespace: {namespace}}}
data:
  SHARDKV_CLUSTER: {namespace}
  SHARDKV_CONTROLLERS: {controllers}
"""

# What differs between the controllers and a group is its name, its command and its peers.
SET = """\
---
apiVersion: v1
kind: Service  # gives each replica its name
metadata: {{name: {name}, namespace: {namespace}, labels: {{app: {name}}}}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # replicas find each other before they can serve
  selector: {{app: {name}}}
  ports: [{{name: grpc, port: 7100}}, {{name: metrics, port: 7150}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  maxUnavailable: 1  # the other two are a majority
  selector: {{matchLabels: {{app: {name}}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  serviceName: {name}
  replicas: 3
  ordinals: {{start: 1}}  # a replica's id
  podManagementPolicy: Parallel  # a group is founded when all of it are there
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata:
      labels: {{app: {name}, part-of: shardkv}}
      annotations: {{prometheus.io/scrape: "true", prometheus.io/port: "7150"}}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        fsGroup: 999  # the volume belongs to the image's user
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {{type: RuntimeDefault}}
      affinity:
        podAntiAffinity:  # a machine that dies takes one replica of a group along
          {placing}
      containers:
        - name: server
          image: {image}
          imagePullPolicy: {pull_policy}
          command: {command}
          args:
            - --id=$(ID)
            - --listen=0.0.0.0:7100
            - --peers={peers}
            - --data=/var/lib/shardkv
            - --metrics=0.0.0.0:7150
          envFrom: [{{configMapRef: {{name: shardkv}}}}]
          env:
            - name: ID
              valueFrom: {{fieldRef: {{fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}}
          ports: [{{name: grpc, containerPort: 7100}}, {{name: metrics, containerPort: 7150}}]
          # A server listens only after it has recovered its data. The liveness probe waits for that, up to a day.
          startupProbe:
            grpc: {{port: 7100, service: grpc.health.v1.Health}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          readinessProbe: {{grpc: {{port: 7100}}, periodSeconds: 5}}
          # A replica that waits for the others lives; only one that does not answer at all is started anew.
          livenessProbe:
            grpc: {{port: 7100, service: grpc.health.v1.Health}}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests: {{cpu: {cpu}, memory: {memory}}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {{drop: [ALL]}}
          volumeMounts: [{{name: data, mountPath: /var/lib/shardkv}}]
  persistentVolumeClaimRetentionPolicy: {{whenDeleted: Retain, whenScaled: Retain}}
  volumeClaimTemplates:
    - metadata: {{name: data}}
      spec:
        accessModes: [ReadWriteOncePod]{storage_class}
        resources: {{requests: {{storage: {storage}}}}}
"""
MAY_SHARE = """\
preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: {name}}}}}}}"""
APART = """\
requiredDuringSchedulingIgnoredDuringExecution:
            - {{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: {name}}}}}}}"""

JOIN = """\
---
apiVersion: batch/v1
kind: Job  # joins the groups, once; does nothing in a cluster that had any
metadata: {{name: shardkv-join, namespace: {namespace}}}
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{labels: {{part-of: shardkv}}}}
    spec:
      restartPolicy: OnFailure
      securityContext: {{runAsNonRoot: true, seccompProfile: {{type: RuntimeDefault}}}}
      containers:
        - name: join
          image: {image}
          imagePullPolicy: {pull_policy}
          command: [shardkv-join-once]
          args:
            {joins}
          envFrom: [{{configMapRef: {{name: shardkv}}}}]
          securityContext: {{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {{drop: [ALL]}}}}
"""

REPLICAS = 3


class Cluster:
    """Group 0: the controllers."""

    def __init__(self, options):
        self.options = options

    @staticmethod
    def name(group):
        return f"shardkv-{group}" if group else "shardctrler"

    def addresses(self, group):
        name = self.name(group)
        return [f"{name}-{i}.{name}.{self.options.namespace}.svc:7100" for i in range(1, REPLICAS + 1)]

    def values(self):
        values = dict(vars(self.options))
        values["storage_class"] = f"\n        storageClassName: {values['storage_class']}" if values["storage_class"] else ""
        return values

    def replica_set(self, group):
        name = self.name(group)
        return SET.format(
            **self.values(),
            name=name,
            command=f"[shardkv, --group={group}]" if group else "[shardctrler, --shards=64]",
            peers=",".join(f"{id}={address}" for id, address in enumerate(self.addresses(group), 1)),
            placing=(MAY_SHARE if self.options.may_share else APART).format(name=name),
            cpu="500m" if group else "100m",
            memory="2Gi" if group else "256Mi",
        )

    def manifests(self, arguments):
        groups = range(1, self.options.groups + 1)
        head = HEAD.format(
            **self.values(), arguments=arguments, s="s" if len(groups) > 1 else "", controllers=",".join(self.addresses(0))
        )
        joins = "\n            ".join(f"- {group}={','.join(self.addresses(group))}" for group in groups)
        join = JOIN.format(**self.values(), joins=joins)
        return head + "".join(self.replica_set(group) for group in (0, *groups)) + join


def main():
    parser = argparse.ArgumentParser(
        description="Writes manifests for Kubernetes to standard output: 3 controllers and groups of 3 replicas.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    parser.add_argument("--groups", type=int, default=3, metavar="N", help="how many groups, from 1 to 99")
    parser.add_argument("--namespace", default="shardkv", metavar="NAME", help="also the name of the cluster")
    parser.add_argument("--image", default="shardkv:latest", metavar="NAME", help="where your nodes find the image")
    parser.add_argument(
        "--pull-policy", default="IfNotPresent", choices=["IfNotPresent", "Always", "Never"], help="when nodes pull the image"
    )
    parser.add_argument("--storage", default="20Gi", metavar="SIZE", help="of each replica's volume")
    parser.add_argument("--storage-class", default="", metavar="NAME", help="of the volumes; without it the default one")
    parser.add_argument(
        "--may-share", action="store_true", help="let replicas of a group run on one machine, if there are fewer than 3"
    )
    options = parser.parse_args()
    if not 1 <= options.groups <= 99:
        parser.error(f"--groups: {options.groups} is not from 1 to 99")
    for flag in ("namespace", "storage_class"):
        value = getattr(options, flag)
        if value and not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?", value):
            parser.error(f"--{flag.replace('_', '-')}: '{value}' is no name in Kubernetes: small letters, digits and -")
    if not re.fullmatch(r"[1-9][0-9]*(Mi|Gi|Ti)", options.storage):
        parser.error(f"--storage: '{options.storage}' is no size such as 20Gi")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._:/@-]*", options.image):
        parser.error(f"--image: '{options.image}' is no name of an image")
    arguments = ""
    for name, value in vars(options).items():
        if value != parser.get_default(name):
            arguments += f" --{name.replace('_', '-')}" + ("" if value is True else f" {value}")
    print(Cluster(options).manifests(arguments), end="")


if __name__ == "__main__":
    main()
