import assert from 'node:assert/strict';
import test from 'node:test';
import { happenings, story, ticks } from '../story.js';

test('each term is listed with its reason, among the events', () => {
  const told = story({ to: '90000', members: ['b'], terms: [{ term: '2', leader: 'a', from: '500', why: 'a reason' }],
    events: [{ kind: 'vote', member: 'a', time: 500, text: 'asked' }, { kind: 'away', member: 'b', time: 700, text: 'gone' }] });
  assert.deepEqual([told.members, told.terms[0].to, told.omitted], [['a', 'b'], 90000, 0]);
  assert.deepEqual(happenings(told).map((one) => one.text), ['gone', 'Term 2: a became the leader; a reason', 'asked']);
});

test('whatever stands in any place of a file, only texts and times in order come out', () => {
  const odd = [null, true, -1, 1e999, 'x'.repeat(1e4), '__proto__', [], [[]], { toString: 1, valueOf: 1 }, { onclick: 'hacked=1' }];
  for (const a of odd) {
    assert.equal(story(a), null);
    for (const b of odd) {
      const told = story({ simulated: a, from: b, to: 1e999, members: [a], terms: [a, { term: a, leader: 'm', from: a, to: b, why: b }],
        events: [b, { kind: a, member: 'm' }, { kind: 'away', member: 'm', time: a, to: b, text: a }] });
      const [[term], [event]] = [told.terms, told.events];
      assert.equal(told.omitted, 3);
      assert.ok(told.from < told.to && told.from <= term.from && term.from <= term.to && term.to <= told.to && event.time <= (event.to ?? told.to));
      assert.ok([told.simulated, term.why, event.text, ...told.members].every((one) => typeof one === 'string' && one.length <= 300));
      assert.ok(ticks(told.from, told.to).every(Number.isFinite));
    }
  }
});

test('what is too much is left out, and counted', () => {
  const told = story({ to: 1, members: ['0'], events: Array.from({ length: 50000 }, (_, i) => ({ kind: 'vote', member: String(i % 100) })) });
  assert.deepEqual([told.members.length, told.events.length, told.omitted], [32, 6400, 43600]);
});
