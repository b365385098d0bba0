import type { Dice, Probes } from './dice.ts';

/** tests/libraries/typescript/package.json lists them too. */
const LOCALES = ['en-US', 'en-GB', 'en-IN', 'de', 'fr', 'es', 'sv-SE', 'cs', 'ru', 'ja', 'ar-EG'];
const ZONES = [
  'UTC', 'Europe/Berlin', 'europe/london', 'America/New_York', 'America/Sao_Paulo', 'Asia/Kolkata',
  'Asia/Kathmandu', 'Australia/Lord_Howe', 'Pacific/Apia', 'US/Pacific', 'Etc/GMT+5', 'Nowhere',
];
const WIDTHS = ['long', 'short', 'narrow'];
const DIGITS = ['numeric', '2-digit'];
const STYLES = ['full', 'long', 'medium', 'short'];
const DATE = { weekday: WIDTHS, year: DIGITS, month: [...DIGITS, ...WIDTHS], day: DIGITS };

const localeOf = (dice: Dice) => dice.pick(...LOCALES);

/** From 1950 to 2140. */
const dateOf = (dice: Dice) => dice.pick(new Date(dice.below(1e9) * 6001 - 631e9));

const numberOf = (dice: Dice) =>
  dice.pick(0, 1, 2, 5, 21, 1.005, 2.5, 999.9996, dice.below(1e6) / 100, NaN, Infinity) *
  dice.pick(1, 1, 1, -1, 1e-4, 1e3, -1e6, 1e10);

function timeOptions(dice: Dice) {
  const timeZoneName = ['short', 'long', 'shortOffset', 'longOffset'];
  const more = dice.options({ second: DIGITS, hourCycle: ['h12', 'h23'], timeZoneName });
  return { ...dice.pick({ hour: dice.pick(...DIGITS), minute: dice.pick(...DIGITS) }), ...more };
}

export const intlProbes: Probes = {
  dates(dice) {
    const makers = [
      () => dice.options({ ...DATE, era: WIDTHS }),
      () => dice.options({ dateStyle: STYLES, timeStyle: STYLES }),
      () => ({ ...timeOptions(dice), ...dice.options({ fractionalSecondDigits: [1, 3] }) }),
      () => ({ ...dice.options(DATE), ...timeOptions(dice) }),
      () => dice.options({ timeZoneName: ['short', 'long'] }),
    ];
    const options = { ...makers[dice.below(makers.length)]!(), timeZone: dice.pick(...ZONES) };
    const method = dice.pick('toLocaleString', 'toLocaleDateString', 'toLocaleTimeString');
    return dateOf(dice)[method](localeOf(dice), options as object);
  },

  dateParts(dice) {
    const options = { ...dice.options(DATE), timeZone: dice.pick(...ZONES) };
    const iso = dice.pick({}, {}, { calendar: 'iso8601' });
    const format = Intl.DateTimeFormat(localeOf(dice), { ...options, ...iso });
    return [format.formatToParts(dateOf(dice)), format.resolvedOptions()];
  },

  numbers(dice) {
    const options = dice.options({
      notation: ['standard', 'compact', 'compact', 'scientific', 'engineering'],
      compactDisplay: ['long'],
      signDisplay: ['always', 'exceptZero', 'negative', 'never'],
      useGrouping: [true, false, 'min2'],
      roundingMode: ['ceil', 'floor', 'trunc', 'expand', 'halfEven', 'halfFloor'],
      [dice.pick('maximumFractionDigits', 'maximumSignificantDigits')]: [1, 2, 4],
      [dice.pick('minimumFractionDigits', 'minimumSignificantDigits')]: [1, 3],
    });
    return numberOf(dice).toLocaleString(localeOf(dice), options);
  },

  amounts(dice) {
    const format = new Intl.NumberFormat(localeOf(dice), {
      style: dice.pick('currency', 'currency', 'unit', 'percent'),
      currency: dice.pick('USD', 'eur', 'JPY', 'KWD', 'CHF', 'BTC'),
      unit: dice.pick('day', 'megabyte', 'kilometer-per-hour', 'celsius'),
      ...dice.options({
        currencyDisplay: ['code', 'name', 'narrowSymbol'],
        currencySign: ['accounting'],
        unitDisplay: WIDTHS,
      }),
    });
    return format.formatToParts(dice.pick(0, 1, -1, 2, 5, 1234.565, -98765432.1, 10n ** 17n + 7n));
  },

  phrases(dice) {
    const [locale, amount] = [localeOf(dice), dice.pick(0, 1, -1, 2, -2, 5, -22, 1.5, 12345)];
    const options = dice.options({ style: WIDTHS, numeric: ['auto'] });
    const words = dice.list(6, () => dice.pick('a', 'isla', 'otro'));
    return [
      new Intl.RelativeTimeFormat(locale, options).format(
        amount,
        dice.pick('day', 'hours', 'year'),
      ),
      new Intl.ListFormat(locale, dice.options({ type: ['disjunction', 'unit'] })).format(words),
      new Intl.PluralRules(locale, dice.options({ type: ['ordinal'] })).select(amount),
      new Intl.DisplayNames(locale, { ...options, type: 'region' }).of(dice.pick('US', 'CI', 'AA')),
      ['Iİiı'.toLocaleLowerCase(dice.pick('tr', 'de')), [amount, 1e4].toLocaleString(locale)],
    ];
  },

  segments(dice) {
    const granularity = dice.pick('grapheme', 'word', 'sentence');
    const pieces = dice.pick(
      'aaB1  ..,:;!?\'")_@-\r\né\u0301\u200dאℹ',
      '😀👩🏽\u200d\u200d\ufe0f🇩🇪a1 \u00ad',
      'कष\u094d\u093f\u200c\u200d\u0600가각\u1100\u1161\u11a8a।',
    );
    const segmenter = new Intl.Segmenter(localeOf(dice), { granularity });
    const segments = segmenter.segment(dice.text(pieces, 12));
    return [[...segments], segments.containing(dice.pick(-1, 0, 3, 99))];
  },

  tags(dice) {
    const tag = [
      dice.pick('en', 'ZH', 'sr', 'iw', 'deu', 'pt', 'e'),
      dice.pick('', '', '-latn', '-Hant'),
      dice.pick('', '-tw', '-ME', '-UK', '-419', '-840'),
      dice.pick('', '', '-fonipa-1996', '-u-nu-thai-kn', '-u-hc-h23-a-bc-x-d', '-u', '_US'),
    ].join('');
    const options = { region: ['br'], calendar: ['gregory', '?'], numeric: [true, false] };
    const locale = new Intl.Locale(tag, dice.options(options));
    const { baseName, language, script, region, hourCycle, numeric } = locale;
    const own = new Intl.Locale(localeOf(dice));
    return [
      [baseName, language, script, region, hourCycle, numeric, Intl.getCanonicalLocales(tag)],
      [locale, locale.maximize(), locale.minimize()].map(String),
      [(own as Intl.Locale & { getWeekInfo(): unknown }).getWeekInfo(), (1e4).toLocaleString(own)],
    ];
  },

  order(dice) {
    const options = dice.options({
      sensitivity: ['base', 'accent', 'case'],
      numeric: [true],
      caseFirst: ['upper', 'lower'],
    });
    const pieces = [...'aAäÄåeéÈnñoøÖsßzZčæ019 -_.яЁй日本あ😀', 'ch', 'ss', 'ae', 'e\u0301'];
    const [locale, words] = [localeOf(dice), dice.list(20, () => dice.text(pieces, 3))];
    return words.sort((a, b) => a.localeCompare(b, locale, options));
  },
};
