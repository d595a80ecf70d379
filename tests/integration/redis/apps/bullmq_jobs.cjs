// A BullMQ application. job_queues.py describes its interface.
const { appendFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Queue, QueueEvents, Worker } = require('bullmq');

const connection = { url: process.env.REDIS_URL };

async function record(job) {
  if (job.data.number % 10 === 7 && job.attemptsMade === 0) {
    throw new Error('this job needs a retry');
  }
  appendFileSync(process.env.JOB_RECORD, `${job.data.number}\n`);
}

async function produce() {
  const queue = new Queue('jobs', { connection });
  const events = new QueueEvents('jobs', { connection, lastEventId: '0-0' });
  for await (const line of createInterface({ input: process.stdin })) {
    const numbers = JSON.parse(line);
    const last = await queue.add('record', { number: numbers.pop() }, { attempts: 2, delay: 100 });
    await queue.addBulk(numbers.map((number) => ({ name: 'record', data: { number }, opts: { attempts: 2, priority: number % 3 } })));
    await last.waitUntilFinished(events);
  }
  await Promise.all([queue.close(), events.close()]);
}

if (process.argv[2] === 'work') {
  new Worker('jobs', record, { connection, concurrency: 25 }).on('error', console.error);
} else {
  produce();
}
