// Runs the steps of a scenario through a failover. run.py describes the protocol.

const { setTimeout: pause } = require("node:timers/promises");

const STEPS = 10;
const PAUSE_MS = 20;
const FAILOVER = /\b(TIMEOUT|TRYAGAIN|CLUSTERDOWN)\b/;

/** Returns the number of steps that succeeded. Each step returns a check of what it wrote. */
async function run(step) {
  const checks = [];
  let n = 0;
  while (n < STEPS) checks.push(await step(n++));
  console.log("ready");

  process.stdin.resume();
  let interrupted = 0;
  let succeededSinceKill = 0;
  while (succeededSinceKill < STEPS) {
    const isKilled = process.stdin.readableEnded;
    try {
      checks.push(await step(n++));
      if (isKilled) succeededSinceKill++;
    } catch (error) {
      if (!FAILOVER.test(error.message) || ++interrupted > STEPS) throw error;
    }
    await pause(PAUSE_MS);
  }

  for (const check of checks) await check();
  console.log(`${checks.length} steps kept, ${interrupted} interrupted`);
  return checks.length;
}

module.exports = { run };
