// The internal commands of a guest that has listed its tables with indexes.

import type { Schema } from '../app/schema.ts';
import * as arg from '../arg.ts';
import { fromHex, toHex, type Binary } from '../binary.ts';
import { read, write, type Command } from '../command.ts';
import { send } from '../effects.ts';
import { CommandError } from '../error.ts';
import { noteListed } from './listing.ts';
import { fillIndexes } from './maintenance.ts';
import { Rows, type Definition } from './rows.ts';
import type { Selection } from './shared.ts';
import { share } from './sharing.ts';
import { DEFINITION, table } from './table.ts';

/** The number of rows and messages after which a step ends. */
const STEP_WORK = 100;

/** An entry, as the entity of its index stores it. */
interface Entry {
  /** The rest of the value, the record's entity and its primary key, in hexadecimal. */
  position: string;
  entity: string;
  /** JSON. */
  record: string;
}

/** Only this file writes entries, so they need no check. */
const ENTRY: Schema<Entry> = {
  '~standard': {
    version: 1,
    vendor: 'vnode',
    validate: (value) => ({ value: value as Entry }),
    jsonSchema: { input: () => ({}), output: () => ({}) },
  },
};

const entriesOf = (key: string) =>
  table('vnode.entries', ENTRY, { key: ({ position }) => position }).of({ key });

/** Takes a step with an entity's own indexes. Returns no bytes if more is left. */
function fillOwn(rows: Rows<unknown>): Binary | undefined {
  try {
    return fillIndexes(rows) ? undefined : '';
  } catch (error) {
    // The index is complete, and the log names the duplicates.
    if (error instanceof CommandError && error.code === 'CONFLICT') return undefined;
    throw error;
  }
}

/** The cursor is the number of a stage, a colon and a primary key in hexadecimal. */
function fill(tables: Rows<unknown>[], cursor: string): string {
  let work = STEP_WORK;
  const visit = (rows: Rows<unknown>, prefix: Binary, start: Binary) => {
    for (const [key] of rows.range(prefix, { start }, work + 1, 'keys')) {
      if (work === 0) return key;
      work = Math.max(0, work - 1 - share(rows, key, rows.read(key)));
    }
    return undefined;
  };
  const stages = tables.flatMap((rows): ((start: Binary) => Binary | undefined)[] => [
    () => fillOwn(rows),
    (start) => (rows.definition.shared.length > 0 ? visit(rows, rows.records, start) : undefined),
    // The records of these rows may be gone.
    (start) => visit(rows, rows.shared, start),
  ]);
  const [first, from = ''] = cursor.split(':');
  for (let at = Number(first), start = fromHex(from) ?? ''; at < stages.length; at++, start = '') {
    const next = stages[at]!(start);
    if (next !== undefined) return `${at}:${toHex(next)}`;
  }
  return '';
}

function update({ key, entity, changes }: Record<'key' | 'entity' | 'changes', string>): null {
  const [entries, parsed] = [entriesOf(key), JSON.parse(changes) as Record<string, string | null>];
  for (const [position, record] of Object.entries(parsed)) {
    if (record === null) entries.delete(position);
    else entries.put({ position, entity, record });
  }
  return null;
}

function select({ key, selection }: Record<'key' | 'selection', string>): string {
  const { start, end, reverse, cursor, offset, limit } = JSON.parse(selection) as Selection;
  const entries = entriesOf(key);
  const query = entries.all().atLeast(start).below(end).after(cursor).offset(offset).limit(limit);
  const { rows, next } = (reverse ? query.reverse() : query).page();
  const found = rows.map(({ entity, record }) => ({ entity, record }));
  return JSON.stringify({ rows: found, next, count: entries.count() });
}

/** Lists the tables that have indexes, for `app`. The host fills those after each deploy. */
export function indexes(...tables: { [DEFINITION]: object }[]): Record<string, Command> {
  const definitions = tables.map((one) => one[DEFINITION] as Definition<unknown>);
  for (const { name } of definitions) noteListed(name);
  const namesOf = ({ name, indexes, shared }: Definition<unknown>) =>
    [...indexes, ...shared].map((index) => `${name}.${index.name}`);
  const names = () => JSON.stringify(definitions.flatMap(namesOf));
  const step = ({ key, cursor, mode }: Record<'key' | 'cursor' | 'mode', string>) => {
    const next = fill(definitions.map((one) => new Rows(one, key)), cursor);
    if (next && mode === 'all') send(['INDEX.FILL', key, next, mode]);
    return next;
  };
  const { key, text } = arg;
  return {
    'INDEX.NAMES': read('List the indexes', { key }, names),
    'INDEX.FILL': write("Fill an entity's indexes", { key, cursor: text, mode: text }, step),
    'INDEX.SET': write('Update a shared index', { key, entity: text, changes: text }, update),
    'INDEX.READ': read('Read a shared index', { key, selection: text }, select),
  };
}
