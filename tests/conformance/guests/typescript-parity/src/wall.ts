// Direct reads, routes to commands, and a route that uses the inputs which its path names.

import { CommandError, config, consistent, entity, identity, Response, route } from 'vnode-sdk';
import { store, table, type Request } from 'vnode-sdk';
import * as z from 'zod';

const Pin = z.object({ id: z.int(), text: z.string(), tag: z.string() }).meta({ id: 'Pin' });
type Pin = z.infer<typeof Pin>;

const Pins = table('pins', Pin, {
  key: (pin) => pin.id,
  indexes: { tag: { counted: true, value: (pin) => pin.tag } },
});

/** The inputs that both commands and procedures have. */
const AMBIENT: Record<string, () => string | number | undefined> = {
  user: () => identity.optionalUser()?.id,
  time: () => Date.now(),
  clock: () => new Date().getTime(),
  random: () => Math.random(),
  dice: () => crypto.randomUUID(),
  config: () => config.get('mood'),
  version: () => 2,
};

const ambient = (name: string): string => String(AMBIENT[name]!() ?? '');

export const Wall = entity('wall:', {
  pin: entity.write({
    summary: 'Store a pin, and count the pins',
    visibility: 'internal',
    params: Pin.shape,
    returns: z.int(),
    run(self, pin) {
      Pins.of(self).put(pin);
      return Pins.of(self).count();
    },
  }),

  peek: entity.read({
    summary: 'One pin',
    visibility: 'internal',
    params: { id: z.int() },
    returns: Pin,
    run(self, { id }) {
      const pin = Pins.of(self).get(id);
      if (!pin) throw new CommandError('no such pin', 'NOTFOUND');
      return pin;
    },
  }),

  flash: entity.write({
    summary: 'Store a row that expires',
    visibility: 'internal',
    params: { ms: z.uint32() },
    run: ({ key }, { ms }) => store.put(key, 'on', { expiresInMs: ms }),
  }),

  sense: entity.read({
    summary: 'An input of the command',
    visibility: 'internal',
    params: { name: z.string() },
    returns: z.string(),
    run: ({ key }, { name }) => (name === 'flash' ? (store.get(key) ?? '') : ambient(name)),
  }),
});

const texts = (pins: (Pin | undefined)[]): string => pins.flatMap((pin) => pin?.text ?? []).join();

async function useInput(request: Request, wall: string, name: string): Promise<string> {
  if (name.startsWith('own-')) return Wall(wall).sense({ name: name.slice(4) });
  const pins = Pins.of(Wall(wall));
  switch (name) {
    case 'rows':
      return texts(await pins.all().reverse().limit(3).rows());
    case 'red':
      return texts(await pins.by('tag').equal('red').rows());
    case 'reds':
      return String(await pins.countOf('tag', 'red'));
    case 'count':
      return String(await pins.count());
    case 'second': {
      const { next } = await pins.all().limit(2).page();
      return next ? texts((await pins.all().after(next).limit(2).page()).rows) : '';
    }
    case 'firsts':
      return texts(await consistent(() => Pins.of([Wall('a'), Wall('b')]).get(1)));
    case 'header':
      return request.header('X-Mood') ?? '';
    case 'cookie':
      return request.cookie('taste') ?? '';
    case 'client':
      return request.client;
    default:
      return ambient(name);
  }
}

/** Replies with the value of each input. `odd` ends the list unless the number of pins is odd. */
async function mix(request: Request<'wall' | 'inputs'>): Promise<Response> {
  const { wall, inputs } = request.params;
  const values = [];
  for (const name of inputs.split('/')) {
    if (name !== 'odd') values.push(await useInput(request, wall, name));
    else if ((await Pins.of(Wall(wall)).count()) % 2 === 0) break;
  }
  return Response.json(values);
}

const [visibility, path] = ['anonymous', '/walls/{wall}/mix/{*inputs}'] as const;

export const wallRoutes = [
  route.to(Wall, 'pin', { method: 'POST', path: '/walls/{wall}/pins/{id}', visibility }),
  route.to(Wall, 'peek', { method: 'GET', path: '/walls/{wall}/pins/{id}', visibility }),
  route.to(Wall, 'flash', { method: 'POST', path: '/walls/{wall}/flash' }),
  route.to(Wall, 'sense', { method: 'GET', path: '/walls/{wall}/sense', visibility }),
  route('mix', { method: 'GET', path, visibility, run: mix }),
  route('mixAfresh', { method: 'POST', path, visibility, run: mix }),
];
