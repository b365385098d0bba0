/** Generates the same inputs for a seed in Node, in the kit and on a node. */
export class Dice {
  /** What it has generated, to explain a difference. */
  readonly inputs: unknown[] = [];

  constructor(private state: number) {}

  below(end: number): number {
    let bits = (this.state = (this.state + 0x9e3779b9) | 0);
    bits = Math.imul(bits ^ (bits >>> 16), 0x21f0aaad);
    bits = Math.imul(bits ^ (bits >>> 15), 0x735a2d97);
    return ((bits ^ (bits >>> 15)) >>> 0) % end;
  }

  pick<const T extends unknown[]>(...values: T): T[number] {
    return this.noted(values[this.below(values.length)]);
  }

  list<T>(most: number, make: () => T): T[] {
    return Array.from({ length: this.below(most + 1) }, make);
  }

  text(pieces: Iterable<string> = 'aZ09 +%&=?#/\\"\'<>~!(*é€😀\n', most = 6): string {
    const all = [...pieces];
    return this.noted(this.list(most, () => all[this.below(all.length)]).join(''));
  }

  bytes(length = this.below(80)): Uint8Array<ArrayBuffer> {
    return Uint8Array.from({ length }, () => this.below(256));
  }

  /** About half of these options, each with one of its values. */
  options(choices: Record<string, unknown[]>): object {
    const chosen = Object.entries(choices).filter(() => this.below(2));
    const pairs = chosen.map(([name, all]) => [name, all[this.below(all.length)]] as const);
    return this.noted(Object.fromEntries(pairs));
  }

  private noted<T>(input: T): T {
    this.inputs.push(input);
    return input;
  }
}

export type Probes = Record<string, (dice: Dice) => unknown>;

/** The result, or the name of the error. */
export async function attempt(action: () => unknown): Promise<unknown> {
  try {
    return await action();
  } catch (error) {
    return { thrown: (error as Error).name };
  }
}

/** A result and the inputs that led to it, as text that is the same in every engine. */
export function describe(result: unknown, { inputs }: Dice): string {
  return JSON.stringify({ result, inputs }, (_, value: unknown) => {
    if (value instanceof ArrayBuffer) return new Uint8Array(value).join();
    return value instanceof Uint8Array || typeof value === 'bigint' ? value.toString() : value;
  });
}

export async function observeProbe(probe: Probes[string], seed: number): Promise<string> {
  const dice = new Dice(seed);
  return describe(await attempt(() => probe(dice)), dice);
}
