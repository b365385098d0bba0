// `Intl.Locale` and `Intl.getCanonicalLocales` (UTS 35).

import { lookUp, resolveLocale, type Locales } from './data.ts';
import { choice, lacking, type Options } from './options.ts';

const SUBTAGS = {
  language: '[a-z]{2,3}|[a-z]{5,8}',
  script: '[a-z]{4}',
  region: '[a-z]{2}|\\d{3}',
};
const TAG = new RegExp(
  `^(${SUBTAGS.language})(?:-(${SUBTAGS.script}))?(?:-(${SUBTAGS.region}))?` +
    '((?:-\\w{5,8}|-\\d\\w{3})*)((?:-[\\da-wyz](?:-\\w{2,8})+)*)(-x(?:-\\w{1,8})+)?$',
);

/** Subtags whose canonical form takes more data than one alias each. */
const IRREGULAR = new RegExp(
  '^(art|cel|sgn)-|-(su|172|200|810|t|rg|sd|tz|aaland|arev\\w+|bokmal|nynorsk|guoyu|hakka|xiang|' +
    'heploc|polytoni|posix|saaho|islamicc|amete|imperial|primary|tertiary|yes)\\b',
);

/** The options that are keywords of the extension `u`. */
const KEYS = {
  calendar: 'ca',
  caseFirst: 'kf',
  collation: 'co',
  hourCycle: 'hc',
  numberingSystem: 'nu',
};

/** Each is a getter, and in later editions of the standard a method such as `getWeekInfo`. */
export const PREFERENCES = [
  'calendars', 'collations', 'hourCycles', 'numberingSystems', 'textInfo', 'timeZones', 'weekInfo',
];

export const getterOf = (name: string) => `get${capitalized(name)}`;

/** A subtag that is left out is empty. */
export type Base = [language: string, script: string, region: string];

const capitalized = (text: string) => text.replace(/./, (first) => first.toUpperCase());
const joined = (subtags: string[]) => subtags.filter(Boolean).join('-');
const hasRepeats = (items: unknown[]) => new Set(items).size < items.length;

function subtagIn(options: Options, name: string, form: string): string | undefined {
  if (options[name] === undefined) return undefined;
  const value = `${options[name] as string}`.toLowerCase();
  if (new RegExp(`^(${form})$`).test(value)) return value;
  throw new RangeError(`${JSON.stringify(value)} is not a valid ${name}`);
}

function canonical([language, script, region]: Base): Base {
  const alias = lookUp('alias', '', language) ?? [language, '', ''];
  const place = lookUp('alias', '', `und-${region}`)?.[2] ?? region.toUpperCase();
  return [alias[0], capitalized(script) || alias[1], place || alias[2]];
}

function likely(base: Base): Base {
  const [language, script, region] = base;
  if (language !== 'und' && script && region) return base;
  const known = (key: string) => lookUp('likely', '', key);
  const usual = known(language);
  if (!usual || (script && (region || !known(`und-${script}`)))) {
    lacking(`the likely subtags of ${joined(base)}`);
  }
  return known(joined(base)) ?? [usual[0], script || usual[1], region || usual[2]];
}

/** The values by their keys, in which `true` is empty. Attributes have the empty key. */
function keywordsOf(extension: string, options: Options): Map<string, string> {
  const [attributes = '', ...pairs] = extension.slice('-u'.length).split(/-(?=\w\w\b)/);
  // The first of equal keys counts.
  const keywords = new Map(pairs.reverse().map((pair) => [pair.slice(0, 2), pair.slice(3)]));
  choice(options, 'caseFirst', ['upper', 'lower', 'false']);
  choice(options, 'hourCycle', ['h11', 'h12', 'h23', 'h24']);
  for (const [name, key] of Object.entries(KEYS)) {
    const value = subtagIn(options, name, '[a-z\\d]{3,8}(-[a-z\\d]{3,8})*');
    if (value) keywords.set(key, value);
  }
  if (options.numeric !== undefined) keywords.set('kn', `${!!options.numeric}`);
  for (const [key, value] of keywords) if (value === 'true') keywords.set(key, '');
  return keywords.set('', attributes.slice(1));
}

class Locale {
  readonly #base: Base;
  readonly #variants: string;
  readonly #keywords: Map<string, string>;
  readonly #extensions: string;

  constructor(tag: string | Locale, options: Options = {}) {
    if (typeof tag !== 'string' && Object(tag) !== tag) {
      throw new TypeError('a locale must be a string or an Intl.Locale');
    }
    const text = String(tag);
    const parts = TAG.exec(text.toLowerCase());
    const variants: string[] = parts?.[4]!.match(/-\w+/g) ?? [];
    const extensions: string[] = parts?.[5]!.match(/-\w(-\w\w+)+/g) ?? [];
    const names = [...variants, ...extensions.map((one) => one[1])];
    if (!parts || text.includes('_') || hasRepeats(names)) {
      throw new RangeError(`${JSON.stringify(text)} is not a language tag, such as en-US`);
    }
    const base = Object.entries(SUBTAGS).map(
      ([name, form], i) => subtagIn(options, name, form) ?? parts[i + 1] ?? '',
    );
    this.#base = canonical(base as Base);
    this.#variants = variants.sort().join('');
    this.#keywords = keywordsOf(extensions.find((one) => one[1] === 'u') ?? '', options);
    const keywords = joined([...this.#keywords].sort().flat());
    const all = [...extensions.filter((one) => one[1] !== 'u'), keywords && `-u-${keywords}`];
    if (IRREGULAR.test(joined(base) + this.#variants + all.join(''))) lacking(`the tag ${text}`);
    this.#extensions = all.sort().join('') + (parts[6] ?? '');
  }

  static {
    const getter = (name: string, get: (this: Locale) => unknown) =>
      Object.defineProperty(this.prototype, name, { get, configurable: true });
    Object.keys(SUBTAGS).forEach((name, i) =>
      getter(name, function () {
        return this.#base[i] || undefined;
      }),
    );
    for (const [name, key] of Object.entries(KEYS)) {
      getter(name, function () {
        return this.#keywords.get(key);
      });
    }
    for (const name of PREFERENCES) {
      const value = function (this: Locale): unknown {
        if (name === 'timeZones' && !this.#base[2]) return undefined;
        return JSON.parse(lookUp('preference', resolveLocale(this.toString()), name)![0]);
      };
      getter(name, value);
      Object.defineProperty(this.prototype, getterOf(name), { value, writable: true });
    }
  }

  get [Symbol.toStringTag](): string {
    return 'Intl.Locale';
  }

  get baseName(): string {
    return joined(this.#base) + this.#variants;
  }

  get numeric(): boolean {
    return this.#keywords.get('kn') === '';
  }

  maximize(): Locale {
    return this.#with(likely(this.#base));
  }

  minimize(): Locale {
    const whole = likely(this.#base);
    const [language, script, region] = whole;
    const shorter: Base[] = [[language, '', ''], [language, '', region], [language, script, '']];
    return this.#with(shorter.find((base) => joined(likely(base)) === joined(whole)) ?? whole);
  }

  toString(): string {
    return this.baseName + this.#extensions;
  }

  #with(base: Base): Locale {
    return new Locale(joined(base) + this.#variants + this.#extensions);
  }
}

function getCanonicalLocales(locales: Locales = []): string[] {
  return [...new Set([locales].flat().map((tag) => new Locale(tag).toString()))];
}

export const members = { getCanonicalLocales, Locale };
