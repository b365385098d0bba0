// The deposit of guests/wallet as a virtual object of Restate. The argument is the port.
import { createServer } from "node:http2";
import { createEndpointHandler, object } from "@restatedev/restate-sdk";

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

const handler = createEndpointHandler({ services: [wallet] });
createServer(handler).listen(Number(process.argv[2]), "127.0.0.1");
