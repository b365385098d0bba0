import type { Card, Column, View } from './client/index.js';
import { useQuery } from './client/react.js';
import { AddForm, Problem, useAction } from './forms.tsx';
import { client } from './session.ts';

const COLUMNS: { column: Column; title: string }[] = [
  { column: 'todo', title: 'To do' },
  { column: 'doing', title: 'Doing' },
  { column: 'done', title: 'Done' },
];

const keyOf = (id: string) => `board:${id}` as const;

export function Board({ id, user }: { id: string; user: string }) {
  const { value: view, error, isLoading } = useQuery(client.watchView(keyOf(id)));
  if (!view) return isLoading ? <p className="quiet">Loading…</p> : <Problem error={error} />;
  return (
    <>
      <header>
        <h1>{view.title}</h1>
        <Members id={id} view={view} isOwner={view.owner === user} />
      </header>
      <Problem error={error} />
      <div className="columns">
        {COLUMNS.map(({ column, title }, at) => (
          <section key={column} aria-label={title}>
            <h2>{title}</h2>
            <ul>
              {view.cards
                .filter((card) => card.column === column)
                .map((card) => (
                  <CardItem key={card.id} id={id} card={card} at={at} />
                ))}
            </ul>
            <AddForm
              label="New card"
              verb="Add"
              maxLength={500}
              onAdd={(text) => client.addCard(keyOf(id), column, text)}
            />
          </section>
        ))}
      </div>
    </>
  );
}

/** `at` is the position of the card's column. */
function CardItem({ id, card, at }: { id: string; card: Card; at: number }) {
  const [error, run] = useAction();
  const move = (symbol: string, to: (typeof COLUMNS)[number] | undefined) =>
    to && (
      <button
        aria-label={`Move to ${to.title}`}
        onClick={() => run(client.moveCard(keyOf(id), card.id, to.column))}
      >
        {symbol}
      </button>
    );
  return (
    <li>
      <p>{card.text}</p>
      <footer>
        <span className="quiet">{card.author}</span>
        {move('←', COLUMNS[at - 1])}
        {move('→', COLUMNS[at + 1])}
        <button aria-label="Remove" onClick={() => run(client.removeCard(keyOf(id), card.id))}>
          ×
        </button>
      </footer>
      <Problem error={error} />
    </li>
  );
}

function Members({ id, view, isOwner }: { id: string; view: View; isOwner: boolean }) {
  const [error, run] = useAction();
  return (
    <div className="members">
      <span className="member">{view.owner} (owner)</span>
      {view.members.map((name) => (
        <span key={name} className="member">
          {name}
          {isOwner && (
            <button
              aria-label={`Remove ${name}`}
              onClick={() => run(client.unshare(keyOf(id), name))}
            >
              ×
            </button>
          )}
        </span>
      ))}
      {isOwner && (
        <AddForm
          label="User's name"
          verb="Share"
          maxLength={32}
          onAdd={(name) => client.share(id, name.toLowerCase())}
        />
      )}
      <Problem error={error} />
    </div>
  );
}
