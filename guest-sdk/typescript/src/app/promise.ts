// The promises of procedures and workflows.
//
// The contract's exports are synchronous, and the engine cannot run its promise jobs inside one.
// The build therefore compiles async functions to generators, which use the global `Promise`, and
// `runToRest` makes that global a class with a job queue of our own. Its promises also know what
// they wait for, so a race can abandon the steps of its losers.

type Resolve = (value: unknown) => void;
type Handler = ((value: unknown) => unknown) | null | undefined;

interface Reaction {
  onFulfilled: Handler;
  onRejected: Handler;
  result: TaskPromise;
  owner: TaskPromise | undefined;
}

const NativePromise = Promise;
const jobs: (() => void)[] = [];

/** The promise whose executor or async function is running. */
let owner: TaskPromise | undefined;

class TaskPromise {
  /** Runs if the promise is abandoned. */
  onAbandon: (() => void) | undefined;

  private state: 'pending' | 'fulfilled' | 'rejected' = 'pending';
  private value: unknown;
  private reactions: Reaction[] = [];
  /** The promise whose `then` has returned this one. */
  private source: TaskPromise | undefined;
  /** The pending results of the `then` calls of this promise's executor or async function. */
  private awaited: Set<TaskPromise> | undefined;
  /** The `awaited` that has this promise. It leaves that, or a long loop would keep every value. */
  private siblings: Set<TaskPromise> | undefined;

  constructor(executor?: (resolve: Resolve, reject: Resolve) => void) {
    if (executor) this.execute(executor);
  }

  static resolve(this: void, value?: unknown): TaskPromise {
    return value instanceof TaskPromise ? value : new TaskPromise((resolve) => resolve(value));
  }

  then(onFulfilled?: Handler, onRejected?: Handler): TaskPromise {
    const result = new TaskPromise();
    result.source = this;
    if (owner) result.siblings = (owner.awaited ??= new Set()).add(result);
    const reaction = { onFulfilled, onRejected, result, owner };
    if (this.state === 'pending') this.reactions.push(reaction);
    else jobs.push(() => this.react(reaction));
    return result;
  }

  catch(onRejected?: Handler): TaskPromise {
    return this.then(undefined, onRejected);
  }

  finally(cleanUp?: () => unknown): TaskPromise {
    const after = () => TaskPromise.resolve(cleanUp?.()).then(() => this);
    return this.then(after, after);
  }

  /** Stops the code that would settle this promise, and whatever only that code waits for. */
  abandon(): void {
    if (this.state !== 'pending') return;
    const { awaited = [], source } = this;
    this.settle('rejected', new Error('this promise has lost a race, so it cannot be awaited'));
    this.onAbandon?.();
    for (const each of awaited) each.abandon();
    if (source?.reactions.every(({ result }) => result.state !== 'pending')) source.abandon();
  }

  private execute(executor: (resolve: Resolve, reject: Resolve) => void): void {
    let isResolved = false;
    const resolve = (value: unknown) => {
      if (!isResolved) this.follow(value);
      isResolved = true;
    };
    const reject = (reason: unknown) => {
      if (!isResolved) this.settle('rejected', reason);
      isResolved = true;
    };
    const outer = owner;
    become(this);
    try {
      executor(resolve, reject);
    } catch (thrown) {
      reject(thrown);
    }
    become(outer);
  }

  private follow(value: unknown): void {
    const thenable = value as Partial<PromiseLike<unknown>> | null | undefined;
    if (typeof thenable?.then !== 'function') return this.settle('fulfilled', value);
    this.execute((resolve, reject) => void thenable.then!(resolve, reject));
  }

  private settle(state: 'fulfilled' | 'rejected', value: unknown): void {
    if (this.state !== 'pending') return;
    this.state = state;
    this.value = value;
    for (const reaction of this.reactions) jobs.push(() => this.react(reaction));
    this.reactions = [];
    this.siblings?.delete(this);
    this.source = this.awaited = this.siblings = undefined;
  }

  private react(reaction: Reaction): void {
    const { result } = reaction;
    if (result.state !== 'pending' || this.state === 'pending') return;
    const handler = this.state === 'fulfilled' ? reaction.onFulfilled : reaction.onRejected;
    if (!handler) return result.settle(this.state, this.value);
    become(reaction.owner);
    try {
      result.follow(handler(this.value));
    } catch (thrown) {
      result.settle('rejected', thrown);
    }
    become(undefined);
  }
}

function become(next: TaskPromise | undefined): void {
  owner = next;
}

// The standard's static methods work for any class. A combinator runs inside an executor, so that
// its promise owns what it waits for.
Object.setPrototypeOf(TaskPromise, NativePromise);
for (const name of ['all', 'allSettled', 'any', 'race'] as const) {
  const combine = Reflect.get(NativePromise, name) as (items: unknown) => unknown;
  const value = (items: unknown) =>
    new TaskPromise((resolve) => resolve(combine.call(TaskPromise, items)));
  Object.defineProperty(TaskPromise, name, { value });
}

/** Runs `action` and all promise jobs that follow from it. */
export function runToRest<T>(action: () => T): T {
  globalThis.Promise = TaskPromise as unknown as PromiseConstructor;
  try {
    const value = action();
    for (let i = 0; i < jobs.length; i++) jobs[i]!();
    return value;
  } finally {
    jobs.length = 0;
    globalThis.Promise = NativePromise;
  }
}

/** Gives up a promise that was made inside `runToRest`. */
export function abandon(promise: Promise<unknown>): void {
  (promise as unknown as TaskPromise).abandon();
}

export function onAbandon(promise: Promise<unknown>, action: () => void): void {
  (promise as unknown as TaskPromise).onAbandon = action;
}
