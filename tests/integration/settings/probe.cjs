// Prints a key's value. See test_settings.py for the arguments.
const { readFileSync } = require('node:fs');
const { Client } = require('shardkv');

const [name, timeoutMs, addresses, tokenFile, ...files] = process.argv.slice(2).map((word) => word || undefined);
const [ca, cert, key] = files.map((path) => path && readFileSync(path));
const db = new Client(addresses, { timeoutMs: Number(timeoutMs), tokenFile, tls: ca && { ca, cert, key } });
db.get(name).then((entry) => console.log(entry.value.toString())).finally(() => db.close());
