// Adds and completes jobs, and prints how many per second: jobs.mjs PORT COUNT

import { Queue, Worker } from "bullmq";

const CONCURRENCY = 50;
const [port, count] = process.argv.slice(2).map(Number);
const options = { connection: { host: "127.0.0.1", port } };
const queue = new Queue("jobs", { ...options, defaultJobOptions: { removeOnComplete: true } });
const slots = { ...options, concurrency: CONCURRENCY };
const worker = new Worker("jobs", async (job) => job.data.n, slots);
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

let [added, completed] = [0, 0];
const done = new Promise((resolve, reject) => {
  worker.on("completed", () => ++completed === count && resolve());
  worker.on("error", reject);
});
async function produce() {
  while (added < count) await queue.add("job", { n: added++ });
}
const start = performance.now();
await Promise.all([done, ...Array.from({ length: CONCURRENCY }, produce)]);
console.log((1000 * count) / (performance.now() - start));
await Promise.all([worker.close(), queue.close()]);
