// A private to-do list for each user.

import { app } from 'vnode-sdk';

import { Account, requestReset, resetPassword, signIn, signOut, signUp } from './accounts.ts';
import { downloadUrl, receive } from './attachments.ts';
import { tidy, TodoList } from './todos.ts';

export default app({
  name: '{{name}}',
  entities: [Account, TodoList],
  procedures: [signUp, signIn, signOut, requestReset, resetPassword, downloadUrl, tidy],
  routes: [receive],
});
