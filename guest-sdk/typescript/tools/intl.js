// Chooses the parts of `Intl` and the locales that a guest needs; see `src/intl/data.ts`.

import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { compileFunction } from 'node:vm';

import { bundle, SDK, source } from './bundle.js';

const CACHE = 'target/intl';
const DATES = /\bDateTimeFormat\b|\.toLocale(Date|Time)?String\b/;
const ISO_CALENDAR = /\bcalendar: "iso8601"/;
const NUMBERS = /\b(NumberFormat|PluralRules|RelativeTimeFormat)\b|\.toLocaleString\b/;
const ORDER = /\bCollator\b|\.localeCompare\b/;
const TAGS = [/\bIntl\b/, /\b(Locale|getCanonicalLocales)\b/];
const SEGMENTS = /\bSegmenter\b/;

/** The modules in `src/intl`, with the code that needs them. */
const MODULES = {
  'casing.ts': [/\.toLocale(Upper|Lower)Case\((?!\))/],
  'collator.ts': [ORDER],
  'date-format.ts': [DATES],
  'locale.ts': TAGS,
  'number-format.ts': [NUMBERS],
  'phrases.ts': [/\b(DisplayNames|ListFormat|RelativeTimeFormat|supportedValuesOf)\b/],
  'segmenter.ts': [SEGMENTS],
};

/** The same for the tables. */
const TABLES = {
  locale: [],
  date: [DATES],
  dateAtTime: [DATES],
  isoDate: [DATES, ISO_CALENDAR],
  isoDateAtTime: [DATES, ISO_CALENDAR],
  offset: [DATES],
  timeZone: [DATES, /\btimeZone\b/],
  timeZoneName: [DATES, /\btime(ZoneName|Style)\b/],
  number: [NUMBERS],
  compact: [NUMBERS],
  currency: [NUMBERS, /\bcurrency\b/],
  unit: [NUMBERS, /["']unit["']/],
  relativeTime: [/\bRelativeTimeFormat\b/],
  list: [/\bListFormat\b/],
  displayName: [/\bDisplayNames\b/],
  collation: [ORDER],
  alias: TAGS,
  likely: [...TAGS, /\.m(ax|in)imize\b/],
  preference: TAGS,
  grapheme: [SEGMENTS],
  word: [SEGMENTS, /["'`]word["'`]/],
  sentence: [SEGMENTS, /["'`]sentence["'`]/],
  values: [/\bsupportedValuesOf\b/],
};
const WITHOUT_LOCALE = ['alias', 'grapheme', 'likely', 'sentence', 'timeZone', 'values', 'word'];

const TAG = String.raw`"[a-z]{2,3}(?:-\w+)*"`;

/** Literals in a place such as `NumberFormat("de")`, `setLocale("de")` or `locale: "de"`. */
const LOCALE = new RegExp(
  String.raw`(?:(?:Intl\.\w+|TimeFormat|NumberFormat)\(|localeCompare\([^,\n]+, |` +
    String.raw`[lL]ocale\w*(?:\(|: | = )|LOCALE = )` +
    String.raw`(${TAG}|\[\s*(?:${TAG},?\s*)+)`,
  'g',
);

function known(tag) {
  try {
    return Intl.DateTimeFormat.supportedLocalesOf(tag).length > 0;
  } catch {
    return false;
  }
}

function declaredLocales() {
  const { locales = [] } = JSON.parse(readFileSync('package.json', 'utf8')).vnode ?? {};
  const wrong = Array.isArray(locales) ? locales.find((tag) => !known(tag)) : locales;
  if (wrong === undefined) return locales;
  const problem = `vnode.locales must be like ["de", "pt-BR"], but has ${JSON.stringify(wrong)}`;
  throw new Error(`${problem}\n  in: package.json`);
}

/** What a guest's bundle uses. */
export function intlOf(code) {
  const used = (all) => Object.keys(all).filter((one) => all[one].every((use) => use.test(code)));
  const modules = used(MODULES);
  const places = modules.length > 0 ? [...code.matchAll(LOCALE)] : [];
  const named = places.flatMap(([, literals]) => literals.match(/[\w-]+/g));
  const tags = ['en-US', ...declaredLocales(), ...named.filter(known)];
  const locales = [...new Set(tags)].filter((tag) => tag !== 'en');
  return { modules, tables: used(TABLES), locales };
}

function cached(file, make) {
  if (!existsSync(file)) {
    mkdirSync(CACHE, { recursive: true });
    writeFileSync(`${file}.tmp`, JSON.stringify(make()));
    renameSync(`${file}.tmp`, file);
  }
  return JSON.parse(readFileSync(file, 'utf8'));
}

async function packedTables({ tables, locales }) {
  const options = { format: 'cjs', external: ['moment-timezone'] };
  const { code } = await bundle(`export * from ${source('intl/icu/tables.ts')};`, options);
  const module = {};
  compileFunction(code, ['module', 'require'])(module, createRequire(import.meta.url));
  const inputs = process.version + readFileSync(join(SDK, 'package.json')) + code;
  const version = createHash('sha256').update(inputs).digest('hex').slice(0, 16);
  const byKey = (keys, value) => Object.fromEntries(keys.map((key) => [key, value(key)]));
  return byKey(tables, (name) => {
    const { keys, read } = module.exports.TABLES[name];
    const entries = (locale) =>
      cached(join(CACHE, `${version}-${name}-${locale}.json`), () =>
        byKey(keys(), (key) => read(locale, key) ?? undefined),
      );
    return module.exports.pack(byKey(WITHOUT_LOCALE.includes(name) ? [''] : locales, entries));
  });
}

/** Code that defines `Intl`, from the result of `intlOf`. */
export async function intlSetup({ modules, ...data }) {
  if (modules.length === 0) return '';
  const args = [data.locales, await packedTables(data)].map((one) => JSON.stringify(one));
  return `
    import { install } from ${source('intl/globals.ts')};
    import { packedSource } from ${source('intl/packed.ts')};
    ${modules.map((file, i) => `import * as intl${i} from ${source(`intl/${file}`)};`).join('')}
    install(packedSource(${args}), [${modules.map((_, i) => `intl${i}`)}]);`;
}
