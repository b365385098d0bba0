// The deposit of guests/wallet as a Durable Object. The reply waits for the object's SQLite file.
import { DurableObject } from "cloudflare:workers";

export class Wallet extends DurableObject {
  /** @param {number} amount */
  deposit(amount) {
    const rows = this.ctx.storage.kv;
    const balance = (rows.get("balance") ?? 0) + amount;
    const entry = (rows.get("entries") ?? 0) + 1;
    rows.put("balance", balance);
    rows.put("entries", entry);
    rows.put(String(entry), `${entry} DEPOSIT ${amount}`);
    return balance;
  }
}

export default {
  /**
   * @param {Request} request
   * @param {{ wallets: DurableObjectNamespace<Wallet> }} env
   */
  async fetch(request, env) {
    const [wallet, amount] = (await request.json()).args;
    return Response.json({ value: await env.wallets.getByName(wallet).deposit(Number(amount)) });
  },
};
