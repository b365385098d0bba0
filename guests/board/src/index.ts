import { app } from 'vnode-sdk';

import { Account, myBoards, signIn, signUp } from './accounts.ts';
import { Board, createBoard, share } from './boards.ts';

export default app({
  name: 'board',
  entities: [Account, Board],
  procedures: [signUp, signIn, myBoards, createBoard, share],
});
