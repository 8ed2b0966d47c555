import assert from 'node:assert/strict';
import test from 'node:test';

import { merge } from './plugin.js';

test('a count that is no integer is refused', () => {
  const [base, current, incoming] = [{ remaining: 10 }, { value: { remaining: 7 } }, { value: { remaining: 'few' } }];
  assert.throws(() => merge({ base, current, incoming, merged: incoming.value, ask() {} }), /no integer/);
});
