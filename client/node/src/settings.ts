// Combines options, environment variables and the profile, as docs/reference/connection-settings.md specifies.
import { readFileSync } from 'node:fs';
import { isIPv4 } from 'node:net';
import { join } from 'node:path';
import * as check from './check';
import { warnOfPlaintext } from './fallback';
import type { ClientOptions, TlsOptions } from './types';

const DEFAULT_ADDRESS = '127.0.0.1:7400';
const NODE_PORT_COUNT = 100;
const TLS_VARIABLES = ['SHARDKV_TLS_CA', 'SHARDKV_TLS_CERT', 'SHARDKV_TLS_KEY'];
const PROFILE_TLS_FILES = ['ca.pem', 'root.pem', 'root.key'];

export interface Settings {
  addresses: string[];
  /** Absent for plaintext. Throws if the settings are unusable. */
  credentials?: () => { tls: TlsOptions; token?: string };
  /** Set if the client may use plaintext in spite of its credentials. */
  fallback?: 'warn' | 'silent';
}

const variable = (name: string): string | undefined => process.env[name] || undefined;

function readFile(source: string, path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    throw new TypeError(`cannot read '${path}' from ${source}: ${(error as NodeJS.ErrnoException).code}`, { cause: error });
  }
}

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
      throw new TypeError(`invalid address '${address}' in ${source}: expected host:port, as in db1:7001 or [::1]:7001`);
    }
    return address;
  });
}

/** An unreadable profile is an error only if the client needs its addresses. */
function findProfile(needsAddresses: boolean): { directory: string; nodes: string } | undefined {
  const [home, config] = [variable('HOME'), variable('XDG_CONFIG_HOME')];
  const directory = variable('SHARDKV_PROFILE') ?? (config ? join(config, 'shardkv') : home && join(home, '.config/shardkv'));
  if (!directory) return undefined;
  try {
    const nodes = /\S+/.exec(readFile('the profile', join(directory, 'controllers')))?.[0];
    return nodes ? { directory, nodes } : undefined;
  } catch (error) {
    const { code } = (error as Error).cause as NodeJS.ErrnoException;
    if (needsAddresses && code !== 'ENOENT' && code !== 'ENOTDIR') throw error;
    return undefined;
  }
}

function implicitAddresses(): string[] {
  const listed = variable('SHARDKV_CONTROLLERS');
  if (listed) return parseAddresses('SHARDKV_CONTROLLERS', listed);
  const profile = findProfile(true);
  if (profile) return parseAddresses(`the profile '${profile.directory}'`, profile.nodes);
  const named = variable('SHARDKV_PROFILE');
  if (named) throw new TypeError(`SHARDKV_PROFILE is '${named}', which contains no profile; run 'shardctl init', or set SHARDKV_CONTROLLERS`);
  return [DEFAULT_ADDRESS];
}

function belongsTo(address: string, node: string): boolean {
  const [own, first] = [splitAddress(address), splitAddress(node)];
  return own.host === first.host && own.port >= first.port && own.port < first.port + NODE_PORT_COUNT;
}

function sharesNode(addresses: string[], nodes = ''): boolean {
  return nodes.split(',').some((node) => addresses.some((address) => belongsTo(address, node.trim())));
}

function isLoopback(address: string): boolean {
  const { host = '' } = splitAddress(address);
  return host === 'localhost' || host === '[::1]' || (isIPv4(host) && host.startsWith('127.'));
}

/** Returns the CA, the certificate and the key, or undefined for plaintext. */
function implicitTlsFiles(addresses: string[]): { source: string; path?: string }[] | undefined {
  if (TLS_VARIABLES.some(variable)) return TLS_VARIABLES.map((source) => ({ source, path: variable(source) }));
  const profile = findProfile(false);
  if (!profile) return undefined;
  const applies = variable('SHARDKV_PROFILE') ?? sharesNode(addresses, profile.nodes);
  return applies ? PROFILE_TLS_FILES.map((name) => ({ source: 'the profile', path: join(profile.directory, name) })) : undefined;
}

function readPem({ source, path }: { source: string; path?: string }): string {
  if (!path) throw new TypeError(`${source} is not set; TLS needs all of ${TLS_VARIABLES.join(', ')}`);
  // An error about the file would print a private key.
  if (path.includes('-----BEGIN ')) throw new TypeError(`${source} must be the path of a file, not its contents`);
  const contents = readFile(source, path);
  if (!contents.includes('-----BEGIN ')) throw new TypeError(`'${path}' from ${source} is not a PEM file`);
  return contents;
}

function parseToken(source: string, value: unknown): string {
  const token = check.string(source, value, 4096).trim();
  // The error of grpc-js would contain the token.
  if (!/^[!-~]+$/.test(token)) throw new TypeError(`${source} must be printable ASCII without spaces`);
  return token;
}

function tokenOption({ token, tokenFile }: ClientOptions): string | undefined {
  if (tokenFile === undefined) return check.optional(parseToken, 'token', token);
  if (token !== undefined) throw new TypeError('set only one of token and tokenFile');
  return parseToken('the token in tokenFile', readFile('tokenFile', check.string('tokenFile', tokenFile, 4096)));
}

/** Addresses in code may be those of a second cluster, so the variable does not apply to them. */
export function expectedCluster(addresses: unknown, { cluster }: ClientOptions): string | undefined {
  return check.optional(check.string, 'cluster', cluster, 1024) ?? (addresses === undefined ? variable('SHARDKV_CLUSTER') : undefined);
}

export function resolveSettings(given: unknown, options: ClientOptions): Settings {
  const addresses = given === undefined ? implicitAddresses() : parseAddresses('addresses', given);
  const token = tokenOption(options);
  const { tls } = options;
  if (tls !== undefined) return { addresses, credentials: () => ({ tls, token }) };
  const mode = variable('SHARDKV_TLS_CLIENT_MODE');
  if (mode && mode !== 'required' && mode !== 'optional') throw new TypeError(`invalid SHARDKV_TLS_CLIENT_MODE '${mode}': use required or optional`);
  const needsTls = token !== undefined || mode === 'required';
  const files = implicitTlsFiles(addresses);
  if (!files) {
    if (!needsTls) return { addresses };
    const reason = token === undefined ? 'SHARDKV_TLS_CLIENT_MODE is required' : 'a token is never sent in plaintext';
    throw new TypeError(`${reason}; set the tls option, or ${TLS_VARIABLES.join(', ')}`);
  }
  const credentials = () => {
    const [ca, cert, key] = files.map(readPem);
    return { tls: { ca, cert, key }, token: token ?? check.optional(parseToken, 'SHARDKV_TOKEN', variable('SHARDKV_TOKEN')?.trim() || undefined) };
  };
  if (given === undefined || needsTls) return { addresses, credentials };
  if (mode || addresses.every(isLoopback)) return { addresses, credentials, fallback: mode ? 'silent' : 'warn' };
  // Across a network, a probe would let an attacker choose plaintext, so the settings alone decide.
  if ([variable('SHARDKV_CONTROLLERS'), findProfile(false)?.nodes].some((nodes) => sharesNode(addresses, nodes))) return { addresses, credentials };
  warnOfPlaintext(addresses);
  return { addresses };
}
