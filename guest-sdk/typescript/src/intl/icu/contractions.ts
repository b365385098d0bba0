// Finds a locale's contractions, by comparing sequences with their separated characters.

import { CONTRACTION_LENGTH_MAX, Contractions } from '../alphabet.ts';
import { range } from './table.ts';

export type Compare = (one: string, other: string) => number;

/** The combining grapheme joiner has no weight, and keeps units from forming a contraction. */
const JOINER = '\u034f';

export const apart = (units: string[]) => units.join(JOINER);

export function assigned(start: number, end: number): string[] {
  const all = range(end - start, start).map((code) => String.fromCodePoint(code));
  return all.filter((char) => !/[\p{Cn}\p{Co}\p{Cs}]/u.test(char));
}

/** For each script, what can start a contraction, and what can extend one. */
function scripts(): [starts: string[], others: string[]][] {
  const latin = [...assigned(0x41, 0x7b), ..."'·ʻʼ‘’ıŋŊɛƐɔƆəƏǝƎɗɓʒƷæÆøØžŽ"];
  const blocks = [...range(27, 8), 0x2f, 0x33, 0x155].map((i) => assigned(i << 7, (i + 1) << 7));
  return [
    // The Breton c'h does not extend a shorter one.
    [[...latin, "c'", 'cʼ', "C'", 'Cʼ'], [...latin, ...assigned(0x300, 0x332)]],
    ...[...blocks, [...assigned(0x3041, 0x3100), ...assigned(0xff66, 0xffa0)]].map(
      (block): [string[], string[]] => [block, [...block, '\u200d']],
    ),
  ];
}

/** `composed` are the characters that have several in NFD. */
export function contractionsOf(compare: Compare, composed: string[]): string[] {
  const found = new Contractions();
  const isNew = (text: string) => {
    const unit = text.normalize('NFD');
    if (unit.length > CONTRACTION_LENGTH_MAX) return false;
    const differs = compare(unit, apart(found.split(unit))) !== 0;
    if (differs) found.add(unit);
    return differs;
  };
  composed.forEach(isNew);
  for (const [starts, others] of scripts()) {
    const queue = [...starts];
    const extend = (before: string, after: string) => {
      // Most characters start none, which one comparison shows.
      const row = (lead: string, tail: string) => lead + others.join(tail + JOINER + lead) + tail;
      if (compare(row(before, after), row(before + JOINER, JOINER + after)) === 0) return;
      for (const other of others) {
        const text = before + other + after;
        if (compare(text, apart([before, other, after])) && isNew(text)) queue.push(text);
      }
    };
    for (const start of queue) {
      extend(start, '');
      // The Hungarian ccs doubles cs.
      if (/^[a-z]{2}/i.test(start)) extend('', start);
    }
  }
  return [...found.indexes.keys()];
}
