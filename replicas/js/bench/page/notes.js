// The documents of the benchmark.

/** @typedef {{ key: string, value: { owner: string, created: number, done: boolean, text: string } }} Note */

const NOTE_BYTES = 200;
export const WORDS = `amber basin candle delta ember fallow garnet harbor island juniper kettle lantern meadow nectar orchard
  pebble quarry ripple saddle timber upland velvet willow yonder zephyr`.split(/\s+/);

/** A note of random words, the same in each run. With its key it has 200 bytes.
 * @type {(number: number) => Note} */
export function note(number) {
  let state = number + 1;
  const random = () => (state = (state * 48_271) % 2_147_483_647);
  const word = () => WORDS[random() % WORDS.length] ?? "";
  const key = `note-${String(number).padStart(9, "0")}`;
  const value = { owner: word(), created: 1_700_000_000_000 + random(), done: random() % 2 === 0, text: "" };
  const room = NOTE_BYTES - key.length - JSON.stringify(value).length;
  value.text = Array.from({ length: room / 5 }, word).join(" ").slice(0, room);
  return { key, value };
}
