// The promises of an application's top-level code, procedures and workflows.
//
// The contract's exports are synchronous, and the engine cannot run its promise jobs inside one.
// The build therefore compiles async functions to generators, which use the global `Promise`, and
// `runToRest` makes that global a class with job queues of our own. Its promises also know what
// they wait for, so a race can abandon the steps of its losers.

type Resolve = (value: unknown) => void;
type Handler = ((value: unknown) => unknown) | null | undefined;

/** The jobs of one task. They never run in another task, which has another user and clock. */
export class Jobs {
  /** Results of `then` whose source has settled. */
  readonly ready: Cell[] = [];
  /** How many of the task's `then` calls wait for a promise of another task. */
  borrowed = 0;
}

const NativePromise = Promise;
const TOP_LEVEL = new Jobs();
let current = TOP_LEVEL;

/** The promise whose executor or async function is running. */
let owner: Cell | undefined;

/** The state of a promise, apart from the members that a library's subclass may have. */
interface Cell {
  state: 'pending' | 'fulfilled' | 'rejected';
  value: unknown;
  /** Those of the task that has made it. */
  jobs: Jobs;
  /** The results of its `then` calls, while it is pending. */
  followers?: Cell[];
  /** The `then` call that has returned it. */
  reaction?: { source: Cell; onFulfilled: Handler; onRejected: Handler; owner: Cell | undefined };
  /** The pending results of the `then` calls of its executor or async function. */
  awaited?: Set<Cell>;
  onAbandon?: () => void;
}

const CELL = Symbol('cell');

class TaskPromise {
  declare readonly [CELL]: Cell;

  constructor(executor?: (resolve: Resolve, reject: Resolve) => void) {
    const cell = (this[CELL] = { state: 'pending', value: undefined, jobs: current });
    if (executor) execute(cell, executor);
  }

  static resolve(this: typeof TaskPromise | undefined, value?: unknown): TaskPromise {
    const type = this ?? TaskPromise;
    if (value instanceof TaskPromise && value.constructor === type) return value;
    return new type((resolve) => resolve(value));
  }

  get [Symbol.toStringTag](): string {
    return 'Promise';
  }

  then(onFulfilled?: Handler, onRejected?: Handler): TaskPromise {
    const promise = new TaskPromise();
    const source = this[CELL];
    const result = promise[CELL];
    result.reaction = { source, onFulfilled, onRejected, owner };
    if (owner) (owner.awaited ??= new Set()).add(result);
    if (source.state === 'pending') {
      (source.followers ??= []).push(result);
      if (source.jobs !== current) current.borrowed++;
    } else {
      current.ready.push(result);
    }
    return promise;
  }

  catch(onRejected?: Handler): TaskPromise {
    return this.then(undefined, onRejected);
  }

  finally(cleanUp?: () => unknown): TaskPromise {
    const after = () => TaskPromise.resolve(cleanUp?.()).then(() => this);
    return this.then(after, after);
  }
}

function execute(cell: Cell, executor: (resolve: Resolve, reject: Resolve) => void): void {
  let isResolved = false;
  const resolve = (value: unknown) => {
    if (isResolved) return;
    isResolved = true;
    follow(cell, value);
  };
  const reject = (reason: unknown) => {
    if (!isResolved) settle(cell, 'rejected', reason);
    isResolved = true;
  };
  const outer = owner;
  owner = cell;
  try {
    executor(resolve, reject);
  } catch (thrown) {
    reject(thrown);
  }
  owner = outer;
}

function follow(cell: Cell, value: unknown): void {
  try {
    const then = (value as Partial<PromiseLike<unknown>> | null | undefined)?.then;
    if (typeof then === 'function') execute(cell, then.bind(value) as () => void);
    else settle(cell, 'fulfilled', value);
  } catch (thrown) {
    settle(cell, 'rejected', thrown);
  }
}

function settle(cell: Cell, state: Cell['state'], value: unknown): void {
  if (cell.state !== 'pending') return;
  cell.state = state;
  cell.value = value;
  const { followers, reaction } = cell;
  if (reaction) {
    // Otherwise a long loop would keep every value.
    reaction.owner?.awaited?.delete(cell);
    cell.reaction = undefined;
  }
  if (!followers) return;
  cell.followers = undefined;
  for (let i = 0; i < followers.length; i++) {
    const { jobs } = followers[i]!;
    if (jobs !== cell.jobs) jobs.borrowed--;
    (jobs === TOP_LEVEL ? current : jobs).ready.push(followers[i]!);
  }
}

function react(result: Cell): void {
  const { reaction } = result;
  if (!reaction) return;
  const { state, value } = reaction.source;
  const handler = state === 'fulfilled' ? reaction.onFulfilled : reaction.onRejected;
  if (typeof handler !== 'function') return settle(result, state, value);
  owner = reaction.owner;
  try {
    follow(result, handler(value));
  } catch (thrown) {
    settle(result, 'rejected', thrown);
  }
  owner = undefined;
}

/** Stops the code that would settle a promise, and whatever only that code waits for. */
function stop(cell: Cell): void {
  if (cell.state !== 'pending' || cell.jobs !== current) return;
  const source = cell.reaction?.source;
  settle(cell, 'rejected', new Error('this promise has lost a race, so it cannot be awaited'));
  cell.onAbandon?.();
  cell.awaited?.forEach(stop);
  if (source?.followers?.every(({ state }) => state !== 'pending')) stop(source);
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
export function runToRest<T>(action: () => T, jobs = TOP_LEVEL): T {
  const outerPromise = Promise;
  const outerJobs = current;
  const { ready } = (current = jobs);
  globalThis.Promise = TaskPromise as unknown as PromiseConstructor;
  try {
    const value = action();
    while (ready.length > 0) ready.splice(0).forEach(react);
    return value;
  } finally {
    current = outerJobs;
    globalThis.Promise = outerPromise;
  }
}

/** Like `runToRest`, for the top-level code of modules. Returns the function to call after that. */
export function beginTopLevel(): () => void {
  const outer = Promise;
  globalThis.Promise = TaskPromise as unknown as PromiseConstructor;
  return () => {
    globalThis.Promise = outer;
    if (outer === NativePromise) runToRest(() => {});
  };
}

/** Gives up a promise that was made inside `runToRest`. */
export function abandon(promise: Promise<unknown>): void {
  stop((promise as unknown as TaskPromise)[CELL]);
}

export function onAbandon(promise: Promise<unknown>, action: () => void): void {
  (promise as unknown as TaskPromise)[CELL].onAbandon = action;
}
