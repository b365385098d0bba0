// The times of a cron expression in a time zone, by the rules of guest-sdk/src/memory/cron.rs.

import { Cron } from 'croner';
import type Moment from 'moment-timezone';

import { CommandError } from '../error.ts';

const DAY = 86_400;

/** Few tests need the package, so it loads on first use. */
// eslint-disable-next-line @typescript-eslint/no-require-imports
const database = () => (require('moment-timezone') as typeof Moment).tz;

/** The first occurrence after a time. */
export function nextOccurrence(expression: string, zone: string, afterMs: number): number {
  const rules = database().zone(zone);
  if (!rules) throw new CommandError(`"${zone}" is not a time zone`, 'INVALID');
  const offsetAt = (second: number) => Math.round(-60 * rules.utcOffset(second * 1000));
  try {
    const fields = expression.trim().split(/\s+/);
    // The library would take a pattern with a colon for a date.
    if (![5, 6].includes(fields.length) || expression.includes(':')) {
      throw new Error('it needs a minute, hour, day, month and weekday');
    }
    const cron = new Cron(expression, { utcOffset: 0 });
    const nextLocal = (second: number) => {
      const next = cron.nextRun(new Date(second * 1000));
      if (!next) throw new Error('it never occurs');
      return next.getTime() / 1000;
    };
    return 1000 * search(Math.floor(afterMs / 1000), fields.at(-4) === '*', nextLocal, offsetAt);
  } catch (error) {
    const why = (error as Error).message;
    throw new CommandError(`"${expression}" is not a valid cron expression: ${why}`, 'INVALID');
  }
}

function search(
  after: number,
  isHourly: boolean,
  nextLocal: (second: number) => number,
  offsetAt: (second: number) => number,
): number {
  for (let offset = offsetAt(after); ; ) {
    const next = nextLocal(after + offset) - offset;
    if (offsetAt(next) === offset) {
      const earlier = offsetAt(next - DAY);
      const first = next + offset - earlier;
      const isRepeat = first < next && offsetAt(first) === earlier;
      if (isRepeat && first > after) return first;
      if (isHourly || !isRepeat) return next;
      after = next;
      continue;
    }
    let change = next;
    while (change - after > 1) {
      const middle = Math.floor((after + change) / 2);
      if (offsetAt(middle) === offset) after = middle;
      else change = middle;
    }
    if (!isHourly && next + offset < change + offsetAt(change)) return change;
    offset = offsetAt(change);
  }
}
