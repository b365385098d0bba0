// Where `Intl` gets its patterns and names.
//
// The engine has no ICU, and packages with CLDR's data take 300 MB. The modules in `icu` therefore
// read the data from Node's ICU: the build stores whole tables for a guest's locales, and the kit
// asks for one entry at a time.

import { NO_TRANSACTION, running } from '../host.ts';
import type { TABLES } from './icu/tables.ts';

export type TableName = keyof typeof TABLES;
export type Entry<T extends TableName> = ReturnType<(typeof TABLES)[T]['read']>;
export type Locales = string | readonly string[] | undefined;

export interface Source {
  /** Undefined allows all. */
  locales: string[] | undefined;
  tables: string[];
  get(table: TableName, locale: string, key: string): unknown;
}

export const DEFAULT_LOCALE = 'en-US';

let source: Source;
let hasWarned = false;
const entries = new Map<string, unknown>();

export function setSource(given: Source): void {
  source = { ...given, locales: given.locales?.map(inUsualCase) };
}

/** Undefined if the table has no such key. */
export function lookUp<T extends TableName>(table: T, locale: string, key = '') {
  const id = `${table} ${locale} ${key}`;
  if (!source.tables.includes(table)) {
    throw new RangeError(`the build left out Intl's ${table} data; name that option in the code`);
  }
  const entry =
    entries.get(id) ?? source.get(table, locale === 'en' ? DEFAULT_LOCALE : locale, key);
  if (entry) entries.set(id, entry);
  return (entry ?? undefined) as NonNullable<Entry<T>> | undefined;
}

/** Such as `zh-Hant-TW`. */
function inUsualCase(tag: string): string {
  return tag
    .toLowerCase()
    .replace(/(?<=^\w+-)[a-z](?=\w{3}\b)|(?<=^\w+(-\w{4})?-)\w\w\b/g, (one) => one.toUpperCase());
}

export function supportedLocalesOf(locales: Locales = []): string[] {
  const isIncluded = (tag: string) => tag === 'en' || (source.locales?.includes(tag) ?? true);
  return [locales].flat().map(String).map(inUsualCase).filter(isIncluded);
}

/** The standard would fall back to English, which is a wrong answer. */
export function resolveLocale(locales: Locales): string {
  if (locales === undefined || locales === 'default') return DEFAULT_LOCALE;
  if (Array.isArray(locales) && locales.length === 0) return DEFAULT_LOCALE;
  const [locale] = supportedLocalesOf(locales);
  if (locale) return locale;
  const list = JSON.stringify([locales].flat().map(String));
  const message = `the guest lacks a locale; add "vnode": {"locales": ${list}} to package.json`;
  // Packages such as i18next catch the error, and go on in English.
  if (!hasWarned && running.transaction !== NO_TRANSACTION) {
    hasWarned = true;
    running.transaction.log('warn', message);
  }
  throw new RangeError(message);
}

/** Writes the ASCII digits of a text in a locale's own. */
export function localDigits(locale: string, text: string): string {
  const [, system, digits] = lookUp('locale', locale)!;
  return system === 'latn' ? text : text.replace(/\d/g, (digit) => digits[+digit]!);
}
