import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TestHost } from 'vnode-sdk/testing';

import { myBoards, signIn, signUp } from '../src/accounts.ts';
import { Board, createBoard, share } from '../src/boards.ts';
import guest from '../src/index.ts';

const password = 'a password';

/** Ada is signed in, and has a board. Bob has an account. */
function setUp() {
  const host = new TestHost(guest);
  for (const name of ['ada', 'bob']) host.run(() => signUp({ name, password }));
  host.signIn('ada');
  const id = host.run(() => createBoard({ title: ' Plans ' }));
  const listed = () => {
    host.advance();
    return host.run(() => myBoards());
  };
  return { host, id, board: Board(id), listed };
}

test('a name is taken once, and only its password signs in', () => {
  const { host } = setUp();
  assert.throws(() => host.run(() => signUp({ name: 'ada', password })), { code: 'CONFLICT' });
  assert.throws(() => host.call('SIGN_UP', '{ada}', password), /name is invalid: use 1 to 32/);
  assert.throws(() => host.call('SIGN_IN', 'ada', 'wrong'), { code: 'UNAUTHORIZED' });
  assert.throws(() => host.call('SIGN_IN', 'nobody', password), { code: 'UNAUTHORIZED' });
  const token = host.run(() => signIn({ name: 'bob', password }));
  const response = host.request('POST', '/_vnode/call/board/my_boards', { token });
  assert.deepEqual(response.json(), { value: [] });
});

test('cards are added, moved and removed', () => {
  const { host, board } = setUp();
  const [first, second] = ['a', 'b'].map((text) =>
    host.run(board.addCard({ column: 'todo', text })),
  );
  host.run(board.moveCard({ id: second!, column: 'done' }));
  host.run(board.removeCard({ id: first! }));
  assert.deepEqual(host.run(board.view()), {
    title: 'Plans',
    owner: 'ada',
    members: [],
    cards: [{ id: 2, column: 'done', text: 'b', author: 'ada' }],
  });
  assert.throws(() => host.run(board.moveCard({ id: 1, column: 'done' })), { code: 'NOTFOUND' });
});

test('a board holds a limited number of cards', () => {
  const { host, board } = setUp();
  const add = () => host.run(board.addCard({ column: 'todo', text: 'a' }));
  for (let i = 0; i < 200; i++) add();
  assert.throws(add, /at most 200 cards/);
});

test('a user has access only while the owner shares the board', () => {
  const { host, id, board, listed } = setUp();
  function assertBobIsLockedOut() {
    host.signIn('bob');
    const calls: PromiseLike<unknown>[] = [
      board.view(),
      board.addCard({ column: 'todo', text: 'a' }),
      board.moveCard({ id: 1, column: 'done' }),
      board.removeCard({ id: 1 }),
      Board('absent').view(),
    ];
    for (const call of calls) assert.throws(() => host.run(call), /you may not use this board/);
    assert.throws(() => host.run(() => share({ id, name: 'bob' })), { code: 'FORBIDDEN' });
    assert.deepEqual(listed(), []);
    host.signIn('ada');
  }

  assertBobIsLockedOut();
  assert.throws(() => host.run(() => share({ id, name: 'eve' })), /there is no user eve/);
  host.run(() => share({ id, name: 'bob' }));
  host.signIn('bob');
  assert.deepEqual(listed(), [{ id, title: 'Plans', owner: 'ada' }]);
  assert.equal(host.run(board.addCard({ column: 'todo', text: 'a' })), 1);
  assert.throws(() => host.run(board.unshare({ name: 'bob' })), /only the owner/);
  host.signIn('ada');
  host.run(board.unshare({ name: 'bob' }));
  assertBobIsLockedOut();
});
