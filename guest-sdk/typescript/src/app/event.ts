// Declares an event, which is sent to a workflow and awaited there with `step.event`.

import { fromText } from '../binary.ts';
import { expectUse } from '../unused.ts';
import { PendingCall } from './call.ts';
import { fromResp } from './results.ts';
import type { Input, Schema } from './schema.ts';
import { encodeArgument } from './values.ts';

export interface WorkflowEvent<S extends Schema> {
  name: string;
  payload: S;
  /** The workflow keeps the event until it asks for it. The result is false if it has finished. */
  signal(id: string, payload: Input<S>): PendingCall<boolean>;
}

/** A program may also create events while it runs, and those must not accumulate. */
const DECLARED_MAX = 1000;

/** The type of each event's payload. It is undefined if the name has several types. */
export const declaredEvents = new Map<string, Schema | undefined>();

export function event<S extends Schema>(name: string, payload: S): WorkflowEvent<S> {
  if (!declaredEvents.has(name)) {
    if (declaredEvents.size < DECLARED_MAX) declaredEvents.set(name, payload);
  } else if (declaredEvents.get(name) !== payload) {
    declaredEvents.set(name, undefined);
  }
  return {
    name,
    payload,
    signal(id, value) {
      const args = [fromText(id), fromText(name), encodeArgument('payload', payload, value)];
      const decode = (result: string) => fromResp(result) === true;
      return new PendingCall(expectUse({ command: 'WORKFLOW.SIGNAL', args }), decode);
    },
  };
}
