// The deposit of guests/wallet as a virtual object of Restate, and the workflow THREE of
// tests/guests/steps. The argument is the port.
import { createServer } from "node:http2";
import { createEndpointHandler, object, workflow } from "@restatedev/restate-sdk";

const wallet = object({
  name: "Wallet",
  handlers: {
    /**
     * @param {import("@restatedev/restate-sdk").ObjectContext} context
     * @param {number} amount
     */
    async deposit(context, amount) {
      const balance = ((await context.get("balance")) ?? 0) + amount;
      const entry = ((await context.get("entries")) ?? 0) + 1;
      context.set("balance", balance);
      context.set("entries", entry);
      // Restate sends all of an object's state with each call, so only ten entries are kept.
      context.set(String(entry % 10), `${entry} DEPOSIT ${amount}`);
      return { value: balance };
    },
  },
});

const counter = object({
  name: "Counter",
  handlers: {
    /** @param {import("@restatedev/restate-sdk").ObjectContext} context */
    async add(context) {
      const sum = ((await context.get("sum")) ?? 0) + 1;
      context.set("sum", sum);
      return sum;
    },
  },
});

const three = workflow({
  name: "Three",
  handlers: {
    /**
     * @param {import("@restatedev/restate-sdk").WorkflowContext} context
     * @param {boolean} isLocal Whether the steps only record a result, and call nothing.
     */
    async run(context, isLocal) {
      for (const name of ["reserve", "charge", "ship"]) {
        const key = String(Math.floor(context.rand.random() * 1000));
        await (isLocal ? context.run(name, () => 1) : context.objectClient(counter, key).add());
      }
    },
  },
});

const handler = createEndpointHandler({ services: [wallet, counter, three] });
createServer(handler).listen(Number(process.argv[2]), "127.0.0.1");
