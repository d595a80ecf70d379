// Combines options, environment variables and the profile, as docs/reference/connection-settings.md specifies.
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import * as check from './check';
import { hideSecret, readText, UnreadableFile } from './text-file';
import type { ClientOptions, TlsOptions } from './types';

const DEFAULT_ADDRESS = '127.0.0.1:7400';
const NODE_PORT_COUNT = 100;
const TLS_VARIABLES = ['SHARDKV_TLS_CA', 'SHARDKV_TLS_CERT', 'SHARDKV_TLS_KEY'];
const PROFILE_TLS_FILES = ['ca.pem', 'root.pem', 'root.key'];
/** Quotes around a value, or a reference to a variable. */
const UNEXPANDED = /^(["']).*\1$|^<.*>$|\$[{(][a-zA-Z_].*[})]|\{\{.*\}\}|(^|\/)(\$[A-Z_][A-Z\d_]+\b|%[A-Z_][A-Z\d_]+%)/;

export interface Settings {
  addresses: string[];
  cluster?: string;
  /** Absent for plaintext. */
  tls?: TlsOptions;
  token?: string;
  /** Present if `tls` comes from files. */
  tlsFiles?: Source<TlsOptions>;
  tokenFile?: Source<string>;
}

interface Source<T> {
  paths: string[];
  read: () => T;
}

const variable = (name: string): string | undefined => process.env[name] || undefined;

function splitAddress(address: string): { host?: string; port: number } {
  const [, host, port] = /^([\w.-]+|\[[\w:.%]+\]):(\d+)$/.exec(address) ?? [];
  return { host: host?.toLowerCase(), port: Number(port) };
}

function parseAddresses(source: string, addresses: unknown): string[] {
  const list: unknown = typeof addresses === 'string' ? addresses.split(',') : addresses;
  if (!Array.isArray(list) || list.length === 0) {
    throw check.wrongType(source, "'host:port' or a non-empty list of such addresses", addresses);
  }
  return Array.from(list, (item) => {
    const address = check.string(`an address in ${source}`, item, 1024).trim();
    const { port } = splitAddress(address);
    if (!(port >= 1 && port <= 65535)) {
      throw new TypeError(`invalid address '${hideSecret(address)}' in ${source}: expected host:port, as in db1:7001 or [::1]:7001`);
    }
    return address;
  });
}

/** A missing profile has no nodes. Neither has one without read permission, unless `isNeeded`: it is probably another user's. */
function readProfile(isNeeded: boolean): { directory: string; nodes: string[] } {
  const [home, config] = [variable('HOME'), variable('XDG_CONFIG_HOME')];
  const directory = variable('SHARDKV_PROFILE') ?? (config ? join(config, 'shardkv') : home && join(home, '.config/shardkv')) ?? '';
  if (UNEXPANDED.test(directory) || directory.startsWith('~')) {
    throw new TypeError(`the profile '${directory}' has a '~', quotes or a variable that is not expanded; write the full path`);
  }
  const path = join(directory, 'controllers');
  let text = '';
  try {
    if (directory) text = readText('the profile', path);
  } catch (error) {
    const ignored = ['ENOENT', 'ENOTDIR', ...(isNeeded ? [] : ['EACCES'])];
    if (!(error instanceof UnreadableFile && ignored.includes(error.code))) throw error;
  }
  const words = text.replace(/#.*/g, '').match(/[^\s,]+/g);
  return { directory, nodes: words ? parseAddresses(path, words) : [] };
}

function implicitAddresses(): string[] {
  const listed = variable('SHARDKV_CONTROLLERS');
  if (listed) return parseAddresses('SHARDKV_CONTROLLERS', listed);
  const { nodes } = readProfile(true);
  if (nodes.length > 0) return nodes;
  const named = variable('SHARDKV_PROFILE');
  if (named) throw new TypeError(`SHARDKV_PROFILE is '${named}', which contains no profile; run 'shardctl init', or set SHARDKV_CONTROLLERS`);
  return [DEFAULT_ADDRESS];
}

function belongsTo(address: string, node: string): boolean {
  const [own, first] = [splitAddress(address), splitAddress(node)];
  return own.host === first.host && own.port >= first.port && own.port < first.port + NODE_PORT_COUNT;
}

/** Returns the CA, the certificate and the key, or undefined for plaintext. */
function implicitTlsFiles(addresses: string[], hasToken: boolean): { source: string; path?: string }[] | undefined {
  if (TLS_VARIABLES.some(variable)) return TLS_VARIABLES.map((source) => ({ source, path: variable(source) }));
  const isNamed = variable('SHARDKV_PROFILE') !== undefined;
  const { directory, nodes } = readProfile(isNamed);
  const applies = isNamed ? nodes.length > 0 || existsSync(join(directory, 'root.key'))
    : nodes.some((node) => addresses.some((address) => belongsTo(address, node)));
  if (applies && !hasToken && process.env.SHARDKV_TOKEN === '') {
    throw new TypeError("SHARDKV_TOKEN is empty; set it to a token, or unset it to act as the profile's administrator");
  }
  return applies ? PROFILE_TLS_FILES.map((name) => ({ source: 'the profile', path: join(directory, name) })) : undefined;
}

function readPem({ source, path }: { source: string; path?: string }): string {
  if (!path) throw new TypeError(`${source} is not set; TLS needs all of ${TLS_VARIABLES.join(', ')}`);
  // An error about the file would print a private key.
  if (path.includes('-----BEGIN ')) throw new TypeError(`${source} must be the path of a file, not its contents`);
  const contents = readText(source, path);
  if (!contents.includes('-----BEGIN ')) throw new TypeError(`'${path}' from ${source} is not a PEM file`);
  return contents;
}

function parseToken(source: string, value: unknown): string {
  const token = check.string(source, value, 4096).trim();
  // The error of grpc-js would contain the token.
  if (!/^[!-~]+$/.test(token)) throw new TypeError(`${source} must be printable ASCII without spaces`);
  if (UNEXPANDED.test(token)) throw new TypeError(`${source} has quotes or a variable that is not expanded; give the token itself`);
  return token;
}

function tokenSource({ token, tokenFile }: ClientOptions): Source<string> | undefined {
  if (tokenFile === undefined) return undefined;
  if (token !== undefined) throw new TypeError('set only one of token and tokenFile');
  const path = check.string('tokenFile', tokenFile, 4096);
  return { paths: [path], read: () => parseToken('the token in tokenFile', readText('tokenFile', path)) };
}

function implicitTls(addresses: string[], hasToken: boolean): Source<TlsOptions> | undefined {
  const files = implicitTlsFiles(addresses, hasToken);
  return files && {
    paths: files.map(({ path }) => path ?? ''),
    read: () => {
      const [ca, cert, key] = files.map(readPem);
      return { ca, cert, key };
    },
  };
}

export function resolveSettings(given: unknown, options: ClientOptions): Settings {
  const addresses = given === undefined ? implicitAddresses() : parseAddresses('addresses', given);
  const cluster = check.optional(check.string, 'cluster', options.cluster, 1024) ?? variable('SHARDKV_CLUSTER');
  const tokenFile = tokenSource(options);
  const ownToken = tokenFile?.read() ?? check.optional(parseToken, 'token', options.token);
  const token = ownToken ?? check.optional(parseToken, 'SHARDKV_TOKEN', variable('SHARDKV_TOKEN'));
  const tlsFiles = options.tls === undefined ? implicitTls(addresses, token !== undefined) : undefined;
  const tls = tlsFiles?.read() ?? options.tls;
  const remedy = `set the tls option, or ${TLS_VARIABLES.join(', ')}`;
  if (tls === undefined && token !== undefined) {
    throw new TypeError(`a token is never sent in plaintext; ${remedy}${ownToken ? '' : ', or unset SHARDKV_TOKEN'}`);
  }
  // In 0.4, this variable could forbid plaintext. An application may still rely on that.
  if (tls === undefined && variable('SHARDKV_TLS_CLIENT_MODE')) {
    throw new TypeError(`SHARDKV_TLS_CLIENT_MODE is set, but there are no TLS files; ${remedy}, or unset it to use plaintext`);
  }
  return { addresses, cluster, tls, token, tlsFiles, tokenFile };
}
