// Generates src/generated from the .proto file, and compiles the package into dist.
import { execFileSync } from 'node:child_process';
import { copyFileSync, rmSync, writeFileSync } from 'node:fs';
import protobuf from 'protobufjs';

const PROTO = '../../proto/shardkv_api.proto';
const run = (...command) => execFileSync(process.execPath, command, { stdio: 'inherit' });

process.chdir(import.meta.dirname);
for (const directory of ['src/generated', 'dist']) {
  rmSync(directory, { recursive: true, force: true });
}
// These options match those in src/service.ts.
run('node_modules/@grpc/proto-loader/build/bin/proto-loader-gen-types.js', '--longs=String', '--enums=String', '--defaults',
  '--grpcLib=@grpc/grpc-js', '--outDir=src/generated', PROTO);
// The schema is a module, so that the package reads no file at run time and can be bundled.
writeFileSync('src/generated/schema.ts', `export const schema: object = ${JSON.stringify(protobuf.loadSync(PROTO))};\n`);
// This is TypeScript 7. The package named typescript is version 6, whose API typescript-eslint needs.
run('node_modules/@typescript/native/bin/tsc', '--strict');
copyFileSync('../../LICENSE', 'dist/LICENSE');
