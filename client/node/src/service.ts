// The typed methods of shardkv.api.v1.KeyValue.
import { fromJSON } from '@grpc/proto-loader';
import { schema } from './generated/schema';
import type { KeyValueDefinition } from './generated/shardkv/api/v1/KeyValue';

export const MESSAGE_BYTES_MAX = 20 << 20;

export interface Method<Request, Response> {
  path: string;
  requestSerialize: (request: Request) => Buffer;
  responseDeserialize: (message: Buffer) => Response;
}

const definitions = fromJSON(schema, { longs: String, enums: String, defaults: true });
export const service = definitions['shardkv.api.v1.KeyValue'] as unknown as KeyValueDefinition;

export function serialize<Request>(method: Method<Request, unknown>, request: Request): Buffer {
  const message = method.requestSerialize(request);
  if (message.length > MESSAGE_BYTES_MAX) {
    throw new RangeError(`the request has ${message.length} bytes, but the limit is ${MESSAGE_BYTES_MAX}; split it`);
  }
  return message;
}
