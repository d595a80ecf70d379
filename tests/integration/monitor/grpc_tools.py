"""What grpcurl and Kubernetes' probes do, with Debian's python3-grpcio: health by its .proto file, and calls to services that are
known by nothing but reflection."""
import subprocess
import tempfile

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

TIMEOUT_S = 10


def classes_of(files):
    """Message classes by full name, out of FileDescriptorProtos."""
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    factory = message_factory.MessageFactory(pool)
    return lambda name: factory.GetPrototype(pool.FindMessageTypeByName(name))


def compiled(proto_dir, *names):
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", "-I", proto_dir, f"--descriptor_set_out={out.name}", *names], check=True)
        return list(descriptor_pb2.FileDescriptorSet.FromString(out.read()).file)


def call(channel, method, request, reply_class, metadata=None):
    stub = channel.unary_unary(f"/{method}", request_serializer=lambda message: message.SerializeToString(),
                               response_deserializer=reply_class.FromString)
    return stub(request, timeout=TIMEOUT_S, metadata=metadata)


class Health:
    def __init__(self, proto_dir):
        classes = classes_of(compiled(proto_dir, "grpc/health/v1/health.proto"))
        self.request = classes("grpc.health.v1.HealthCheckRequest")
        self.response = classes("grpc.health.v1.HealthCheckResponse")

    def check(self, address, service=""):
        """SERVING, NOT_SERVING, or the name of the gRPC status that it failed with."""
        with grpc.insecure_channel(address) as channel:
            try:
                answer = call(channel, "grpc.health.v1.Health/Check", self.request(service=service), self.response)
            except grpc.RpcError as error:
                return error.code().name
        return self.response.ServingStatus.Name(answer.status)

    def watch(self, channel, service=""):
        """An iterator over the names of what is told."""
        stub = channel.unary_stream("/grpc.health.v1.Health/Watch",
                                    request_serializer=lambda message: message.SerializeToString(),
                                    response_deserializer=self.response.FromString)
        for answer in stub(self.request(service=service), timeout=3 * TIMEOUT_S):
            yield self.response.ServingStatus.Name(answer.status)


class Reflection:
    def __init__(self, proto_dir, address, version):
        classes = classes_of(compiled(proto_dir, f"grpc/reflection/{version}/reflection.proto"))
        self.request = classes(f"grpc.reflection.{version}.ServerReflectionRequest")
        self.response = classes(f"grpc.reflection.{version}.ServerReflectionResponse")
        self.address, self.version = address, version

    def ask(self, *questions):
        """One stream; an answer for each question, which it repeats."""
        requests = [self.request(host="anywhere", **question) for question in questions]
        with grpc.insecure_channel(self.address) as channel:
            stub = channel.stream_stream(f"/grpc.reflection.{self.version}.ServerReflection/ServerReflectionInfo",
                                         request_serializer=lambda message: message.SerializeToString(),
                                         response_deserializer=self.response.FromString)
            answers = list(stub(iter(requests), timeout=TIMEOUT_S))
        assert [answer.original_request for answer in answers] == requests, answers
        return answers

    def services(self):
        return sorted(service.name for service in self.ask({"list_services": ""})[0].list_services_response.service)

    def file(self, **question):
        (data,) = self.ask(question)[0].file_descriptor_response.file_descriptor_proto
        return descriptor_pb2.FileDescriptorProto.FromString(data)
