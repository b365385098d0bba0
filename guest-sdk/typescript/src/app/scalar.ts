// Recognises valid integers, strings and booleans without Zod, whose general path takes the engine
// ten times as long. A call checks each argument and its reply on both sides.

/** A Zod schema, or one of its checks. */
interface Zod {
  _zod?: { def: Definition };
}

interface Definition {
  type?: string;
  checks?: Zod[];
  check?: string;
  format?: string;
  value?: number;
  inclusive?: boolean;
  minimum?: number;
  maximum?: number;
}

type Test = (value: unknown) => boolean;

/** Those of an integer or a string's length. Any other check has none, so that nothing passes. */
function boundsOf(rule: Definition = {}): [least: number, most: number] {
  const { value = NaN, minimum = NaN, maximum = NaN, inclusive } = rule;
  switch (rule.check === 'number_format' ? rule.format : rule.check) {
    case 'safeint':
      return [-Infinity, Infinity];
    case 'int32':
      return [-(2 ** 31), 2 ** 31 - 1];
    case 'greater_than':
      return [Number(value) + (inclusive ? 0 : 1), Infinity];
    case 'less_than':
      return [-Infinity, Number(value) - (inclusive ? 0 : 1)];
    case 'min_length':
      // Enough even if Zod counts a surrogate pair as one.
      return [2 * minimum - 1, Infinity];
    case 'max_length':
      return [0, maximum];
    default:
      return [NaN, NaN];
  }
}

function testOf(schema: Zod): Test {
  const { type, check, checks = [] } = schema._zod?.def ?? {};
  const bounds = (check ? [schema, ...checks] : checks).map((one) => boundsOf(one._zod?.def));
  const least = Math.max(...bounds.map((one) => one[0]));
  const most = Math.min(...bounds.map((one) => one[1]));
  if (type === 'number') {
    return (n) => Number.isSafeInteger(n) && (n as number) >= least && (n as number) <= most;
  }
  if (type === 'string') {
    return (text) => typeof text === 'string' && text.length >= least && text.length <= most;
  }
  return (value) => type === 'boolean' && bounds.length === 0 && typeof value === 'boolean';
}

const tests = new WeakMap<object, Test>();

/** Whether the schema is sure to return the value as it is. Otherwise only the schema can tell. */
export function isValidScalar(schema: object, value: unknown): value is number | string | boolean {
  if (typeof value === 'object') return false;
  let test = tests.get(schema);
  if (!test) tests.set(schema, (test = testOf(schema)));
  return test(value);
}
