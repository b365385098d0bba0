// Reads the aliases, likely subtags and preferences for `Intl.Locale`.

import { getterOf, PREFERENCES, type Base } from '../locale.ts';
import { Icu, product, range, table } from './table.ts';

const LETTERS = range(26, 97).map((code) => String.fromCharCode(code));
const codes = (length: number) =>
  product(range(length).map(() => LETTERS)).map((letters) => letters.join(''));
const languages = () => [...codes(2), ...codes(3)];
const regions = () => [...codes(2), ...range(1000, 1000).map((code) => `${code}`.slice(1))];

function baseOf({ language = 'und', script = '', region = '' }: Intl.Locale): Base {
  return [language, script, region];
}

export const alias = table(
  () => [[...languages(), ...regions().map((region) => `und-${region}`)]],
  (_, tag: string) => {
    const locale = new Icu.Locale(tag);
    return locale.toString().toLowerCase() === tag ? null : baseOf(locale);
  },
);

const maximized = (tag: string) => baseOf(new Icu.Locale(tag).maximize());

/** Each language that ICU can format: alone, with each script, and with each region. */
function likelyKeys(): string[] {
  const isKnown = (tag: string) => Icu.NumberFormat.supportedLocalesOf(tag)[0] === tag;
  const known = ['und', ...languages().filter(isKnown)];
  const names = new Icu.DisplayNames('en', { type: 'region', fallback: 'none' });
  const places = regions().map((code) => code.toUpperCase()).filter((code) => names.of(code));
  const subtags = new Set([...known.map((tag) => maximized(tag)[1]), ...places]);
  return known.flatMap((tag) => [tag, ...[...subtags].map((one) => `${tag}-${one}`)]);
}

const usual: Record<string, Base> = {};

/** A language with a subtag has an entry only if that changes the other one, as in zh-TW. */
export const likely = table(
  () => [likelyKeys()],
  (_, tag: string) => {
    const [language = '', subtag] = tag.split('-');
    const base = maximized(tag);
    const alone = (usual[language] ??= maximized(language));
    const isImplied = base.every((one, i) => one === subtag || one === alone[i]);
    return subtag && language !== 'und' && isImplied ? null : base;
  },
);

export const preference = table(
  () => [PREFERENCES],
  (tag, name: string): [json: string] => {
    const locale = new Icu.Locale(tag) as unknown as Record<string, (() => unknown) | undefined>;
    return [JSON.stringify(locale[getterOf(name)]?.() ?? locale[name] ?? null)];
  },
);
