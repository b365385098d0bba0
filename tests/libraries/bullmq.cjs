// BullMQ through a failover: bullmq.cjs redis://HOST:PORT

const assert = require("node:assert/strict");
const { setTimeout: pause } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { run } = require("./failover.cjs");

const POLL_MS = 20;

/** Doubles a number, on the second attempt if it is flaky. A parent adds its children's results. */
async function work(job) {
  if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("once more");
  const children = Object.values(await job.getChildrenValues());
  return children.reduce((sum, value) => sum + value, 2 * job.data.n);
}

async function main(url) {
  const { hostname: host, port } = new URL(url);
  const options = { connection: { host, port: Number(port) } };
  const queue = new Queue("orders", options);
  const flows = new FlowProducer(options);
  const events = new QueueEvents("orders", options);
  // A job whose reply was lost with the primary is found by the check for stalled jobs. These times
  // only shorten the test.
  const soon = { stalledInterval: 2000, lockDuration: 4000, runRetryDelay: 500 };
  const worker = new Worker("orders", work, { ...options, ...soon, concurrency: 4 });
  const parts = [worker, events, flows, queue];
  for (const part of parts) part.on("error", (error) => console.log(error.message));
  const announced = new Set();
  events.on("completed", ({ jobId }) => announced.add(jobId));
  await events.waitUntilReady();

  async function result(id) {
    for (let state; (state = await queue.getJobState(id)) !== "completed"; await pause(POLL_MS)) {
      assert.ok(!["failed", "unknown"].includes(state), `job ${id} is ${state}`);
    }
    return (await queue.getJob(id)).returnvalue;
  }

  await run(async (n) => {
    // An attempt fails if the reply to one of its commands is lost with the primary.
    const opts = { attempts: 5, backoff: 50 };
    const job = { name: "plain", queueName: "orders", data: { n }, opts };
    const jobs = await queue.addBulk([
      job,
      { ...job, opts: { ...opts, delay: 300 } },
      { ...job, opts: { ...opts, priority: 5 } },
      { ...job, name: "flaky" },
    ]);
    const parent = (await flows.add({ ...job, children: [job, job] })).job;
    return async () => {
      for (const { id } of jobs) assert.equal(await result(id), 2 * n);
      assert.equal(await result(parent.id), 6 * n);
    };
  });
  assert.ok(announced.size > 0);
  for (const part of parts) await part.close();
}

main(process.argv[2]);
