// The gRPC channels to one server.
import { isIP } from 'node:net';
import { checkServerIdentity } from 'node:tls';
import * as grpc from '@grpc/grpc-js';
import * as check from './check';
import { MESSAGE_BYTES_MAX } from './service';
import type { TlsOptions } from './types';

const PROBE_TIMEOUT_MS = 10_000;
/** Servers allow 512 calls on a connection, and proxies often 100. Long-lived streams must not take all of them. */
const STREAMS_PER_CHANNEL = 64;
const CHANNEL_OPTIONS: grpc.ChannelOptions = {
  'grpc.max_receive_message_length': MESSAGE_BYTES_MAX,
  'grpc.enable_retries': 0, // Retry must see every attempt to know the outcome.
  'grpc.service_config_disable_resolution': 1,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.enable_channelz': 0,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1000,
  'grpc.dns_min_time_between_resolutions_ms': 1000,
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 10_000,
};

export const identity = (message: Buffer): Buffer => message;

interface Channel {
  stub: grpc.Client;
  streams: number;
}

export class Server {
  /** For unary calls. */
  stub: grpc.Client;
  /** Why the last probe failed. */
  problem = 'no response';
  private closed = false;
  private probing?: Promise<void>;
  private probeCall?: grpc.ClientUnaryCall;
  private channels: Channel[];

  constructor(readonly address: string, private tls?: TlsOptions) {
    this.stub = createStub(address, tls);
    this.channels = [{ stub: this.stub, streams: 0 }];
  }

  /** Replaces the channels. Calls in flight finish on the former ones. */
  useTls(tls: TlsOptions | undefined): void {
    if (this.closed || tls === this.tls) return;
    this.channels.forEach(({ stub }) => stub.close());
    this.tls = tls;
    this.stub = createStub(this.address, tls);
    this.channels = [{ stub: this.stub, streams: 0 }];
  }

  /** Returns a channel that can take another stream. The caller updates its count. */
  channelForStream(): Channel {
    let channel = this.channels.find(({ streams }) => streams < STREAMS_PER_CHANNEL);
    if (!channel) {
      channel = { stub: createStub(this.address, this.tls), streams: 0 };
      this.channels.push(channel);
    }
    return channel;
  }

  get connected(): boolean {
    return this.stub.getChannel().getConnectivityState(false) === grpc.connectivityState.READY;
  }

  /** Tries to connect. It sends a health check, because grpc-js reports the cause of a failure only to a call. */
  probe(): Promise<void> {
    if (this.closed) return Promise.resolve();
    this.probing ??= new Promise<void>((resolve) => {
      const options = { deadline: Date.now() + PROBE_TIMEOUT_MS };
      this.probeCall = this.stub.makeUnaryRequest('/grpc.health.v1.Health/Check', identity, identity, Buffer.alloc(0), options,
        (error) => {
          this.problem = error?.code === grpc.status.UNAVAILABLE ? error.details : 'no response';
          resolve();
        });
    }).finally(() => {
      this.probing = undefined;
    });
    return this.probing;
  }

  close(): void {
    this.closed = true;
    this.probeCall?.cancel();
    this.channels.forEach(({ stub }) => stub.close());
  }
}

function pem(name: string, value: unknown): Buffer {
  const contents = check.bytes(name, value);
  if (!contents.includes('-----BEGIN ')) {
    throw new TypeError(`${name} must contain PEM data; to use a file, pass fs.readFileSync(path)`);
  }
  return contents;
}

function createStub(address: string, tls: TlsOptions | undefined): grpc.Client {
  const target = `dns:${address}`;
  if (tls === undefined) return new grpc.Client(target, grpc.credentials.createInsecure(), CHANNEL_OPTIONS);
  check.object('tls', tls, ['ca', 'cert', 'key', 'serverName']);
  if ((tls.cert === undefined) !== (tls.key === undefined)) throw new TypeError('tls.cert and tls.key must be set together');
  const name = check.optional(check.string, 'tls.serverName', tls.serverName, 255) ?? address.replace(/^\[|\]?:\d+$/g, '');
  const credentials = grpc.credentials.createSsl(
    check.optional(pem, 'tls.ca', tls.ca), check.optional(pem, 'tls.key', tls.key), check.optional(pem, 'tls.cert', tls.cert),
    { checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate) });
  // grpc-js always sends a server name (SNI), which must not be an IP address. The check above uses the real name.
  return new grpc.Client(target, credentials, { ...CHANNEL_OPTIONS, 'grpc.ssl_target_name_override': isIP(name) ? 'shardkv' : name });
}
