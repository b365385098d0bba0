// Describes the types of an application as JSON Schema; see `wit/signatures.wit`.

import { lastDeclared } from '../table/listing.ts';
import { compile } from './compile.ts';
import { declaredEvents } from './event.ts';
import { hasNativeTypes } from './native.ts';
import type { Queue } from './queue.ts';
import { jsonSchemaOf, type JsonSchema, type Schema } from './schema.ts';
import type { Signature } from './signature.ts';

export interface Description {
  signatures: { name: string; parameters: [string, string][]; reply: string }[];
  definitions: [string, string][];
}

interface Typed {
  signature: Signature;
}

const DEFS = '#/$defs/';

/** Gathers the named types of all schemas in one namespace. */
class Definitions {
  readonly all = new Map<string, string>();

  /** Returns the schema without its definitions. `place` names it in errors, and if it recurs. */
  add(place: string, schema: Schema): string {
    const { $defs = {}, ...root } = convert(place, schema);
    const own = place.replace(/\W/g, '_');
    // A library makes up a name for a recursive type that has none, such as `__schema0`.
    const rename = (name: string) => (name.startsWith('_') ? own + name : name);
    let isRecursive = false;
    const print = (json: unknown) =>
      JSON.stringify(json, (key, value: unknown) => {
        if (key !== '$ref' || typeof value !== 'string') return value;
        isRecursive ||= value === '#';
        return DEFS + (value === '#' ? own : rename(value.slice(DEFS.length)));
      });
    for (const [name, json] of Object.entries($defs as JsonSchema)) {
      this.define(place, rename(name), print(json));
    }
    const text = print(root);
    if (!isRecursive) return text;
    this.define(place, own, text);
    return JSON.stringify({ $ref: DEFS + own });
  }

  private define(place: string, name: string, text: string): void {
    if ((this.all.get(name) ?? text) !== text) {
      throw new Error(`${place}: two different types have the name ${name}; rename one of them`);
    }
    this.all.set(name, text);
  }
}

/** The snapshot keeps the results, so no instance has to compute them. */
function prepare(schema: Schema): void {
  hasNativeTypes(schema);
  compile(schema);
}

function convert(place: string, schema: Schema): JsonSchema {
  try {
    prepare(schema);
    return jsonSchemaOf(schema);
  } catch (cause) {
    const { message } = cause as Error;
    throw new TypeError(`${place} must describe JSON values: ${message}`, { cause });
  }
}

function keySchema(prefix: string, isSingle: boolean): string {
  const pattern = `^${prefix.replace(/[\\^$.|?*+()[\]{}]/g, '\\$&')}`;
  return JSON.stringify({ type: 'string', pattern, ...(isSingle && { 'x-single': true }) });
}

/** Describes the parameters of a query. The host treats one without a default as required. */
function describeQuery(place: string, query: Schema, definitions: Definitions): [string, string][] {
  const { properties, required = [] } = JSON.parse(definitions.add(place, query)) as {
    properties?: Record<string, JsonSchema>;
    required?: string[];
  };
  if (!properties) throw new TypeError(`${place} must describe an object, such as z.object(…)`);
  return Object.entries(properties).map(([name, json]) => [
    `?${name}`,
    JSON.stringify(required.includes(name) ? json : { default: null, ...json }),
  ]);
}

/** A table's parameters are its indexes, and its reply is its record. */
function describeTables(): Description['signatures'] {
  return lastDeclared().map(({ name, schema, indexes, shared, renamed }) => ({
    name: `table:${name}`,
    parameters: [...indexes, ...shared].map((index) => [index.name, '{}']),
    reply: JSON.stringify({
      ...describeStored(schema),
      ...(Object.keys(renamed).length > 0 && { 'x-renamed': renamed }),
    }),
  }));
}

/** Describes the results and events of workflows, which only a rollout needs to know. */
function describeWorkflowValues(workflows: Typed[]): Description['signatures'] {
  const values = [
    ...workflows.map(({ signature }) => [`result:${signature.name}`, signature.returns] as const),
    ...[...declaredEvents].map(([name, payload]) => [`event:${name}`, payload] as const),
  ];
  return values.flatMap(([name, schema]) =>
    schema ? [{ name, parameters: [], reply: JSON.stringify(describeStored(schema)) }] : [],
  );
}

function describeStored(schema: Schema): JsonSchema {
  try {
    prepare(schema);
    return jsonSchemaOf(schema);
  } catch {
    // The value only has to be stored as JSON, even if JSON Schema cannot describe it.
    return {};
  }
}

export function describeTypes(
  commands: (Typed & { prefix: string; isSingle: boolean })[],
  procedures: Typed[],
  workflows: Typed[],
  routes: (Typed & { method: string; query?: Schema })[],
  queues: Queue[],
): Description {
  const definitions = new Definitions();
  const signatures: Description['signatures'] = [];

  function describe(signature: Signature, first: [string, string][], reply: string, force = false) {
    const { name, visibility, params, returns } = signature;
    const isShown = force || visibility === 'public' || visibility === 'anonymous';
    // Clients can see all shared definitions, so a private schema is printed with its own instead.
    const print = (place: string, schema: Schema) =>
      isShown ? definitions.add(place, schema) : JSON.stringify(convert(place, schema));
    const rest = params.map(([param, schema]): [string, string] => [
      param,
      print(`${name}.${param}`, schema),
    ]);
    if (returns) reply = print(`${name}.returns`, returns);
    signatures.push({ name, parameters: [...first, ...rest], reply });
  }

  const nothing = '{"type":"null"}';
  for (const { signature, prefix, isSingle } of commands) {
    describe(signature, [['key', keySchema(prefix, isSingle)]], nothing);
  }
  for (const { signature } of procedures) describe(signature, [], nothing);
  for (const { signature } of workflows) {
    const start = { ...signature, returns: undefined };
    describe(start, [['id', '{"type":"string"}']], '{"type":"boolean"}');
  }
  for (const { signature, method, query } of routes) {
    const members = query ? describeQuery(`${signature.name}.query`, query, definitions) : [];
    if (query || signature.params.length > 0 || signature.returns) {
      // The reply of a socket's handler is its state, which only a rollout needs to know.
      describe(signature, members, '{}', method !== 'SOCKET');
    }
  }
  for (const { procedure, limits } of queues) {
    signatures.push({ name: `queue:${procedure.signature.name}`, parameters: [], reply: limits });
  }
  signatures.push(...describeTables(), ...describeWorkflowValues(workflows));
  return { signatures, definitions: [...definitions.all].sort() };
}
