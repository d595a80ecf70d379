// Moves money between four accounts until standard input closes. Usage: node transfer.mjs PREFIX WORKERS
import { randomInt } from 'node:crypto';
import { Client } from 'shardkv';

const ACCOUNTS = 4;
const TOTAL = 1000;
const [prefix, workers] = process.argv.slice(2);
const db = new Client({ timeoutMs: 60_000 });

class InsufficientFunds extends Error {}

async function audit(tx) {
  const balances = (await tx.scan({ prefix: `${prefix}account:` })).map((entry) => Number(entry.value));
  if (balances.reduce((sum, balance) => sum + balance, 0) !== TOTAL) {
    console.error(`the balances ${balances} do not total ${TOTAL}`);
    process.exit(1);
  }
}

const transfer = db.transactional(async (tx, source, target, audits) => {
  if (audits) await audit(tx);
  const balance = Number((await tx.get(source))?.value ?? 0);
  if (balance < 1) throw new InsufficientFunds();
  tx.put(source, String(balance - 1));
  tx.increment(target);
  tx.increment(`${prefix}count`);
});

async function work() {
  for (let round = 1; !process.stdin.readableEnded; round++) {
    const source = randomInt(ACCOUNTS);
    const target = (source + randomInt(1, ACCOUNTS)) % ACCOUNTS;
    try {
      await transfer(`${prefix}account:${source}`, `${prefix}account:${target}`, round % 10 === 0);
      console.log('committed');
    } catch (error) {
      if (!(error instanceof InsufficientFunds)) throw error;
    }
  }
}

await db.exists(`${prefix}count`);
console.log('ready');
process.stdin.resume();
await Promise.all(Array.from({ length: Number(workers) }, work));
await db.close();
