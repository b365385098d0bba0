// The form in which a component holds a table: text, of which it parses only what it needs.
//
// Each line is an array in JSON, in which `[n]` stands for the array on line n. Equal arrays share
// a line. The last line lists pairs of a locale and its index, which maps keys to lines.

import type { Source } from './data.ts';

type Index = Record<string, number>;

export function pack(locales: Record<string, Record<string, unknown[] | null>>): string {
  const lines = new Map<string, number>();
  const add = (value: unknown) => {
    const line = JSON.stringify(value);
    return lines.get(line) ?? lines.set(line, lines.size).size - 1;
  };
  const store = (array: unknown[]): number =>
    add(array.map((item) => (Array.isArray(item) ? [store(item)] : item)));
  const indexes = Object.entries(locales).map(([locale, table]) => {
    const index = Object.entries(table).flatMap(([key, one]) => (one ? [[key, store(one)]] : []));
    return [locale.toLowerCase(), add(Object.fromEntries(index))];
  });
  return [...lines.keys(), JSON.stringify(indexes)].join('\n');
}

function reader(text: string) {
  const lines = text.split('\n');
  const places = new Map(JSON.parse(lines.at(-1)!) as [string, number][]);
  const indexes: Record<string, Index> = {};
  const load = (line: number): unknown[] =>
    (JSON.parse(lines[line]!) as unknown[]).map((item) =>
      Array.isArray(item) ? load(item[0] as number) : item,
    );
  return (locale: string, key: string) => {
    const place = places.get(locale.toLowerCase())!;
    const index = (indexes[place] ??= JSON.parse(lines[place]!) as Index);
    return Object.hasOwn(index, key) ? load(index[key]!) : undefined;
  };
}

export function packedSource(locales: string[], texts: Record<string, string>): Source {
  const readers: Record<string, ReturnType<typeof reader>> = {};
  return {
    locales,
    tables: Object.keys(texts),
    get: (table, locale, key) => (readers[table] ??= reader(texts[table]!))(locale, key),
  };
}
