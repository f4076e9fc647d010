// Compares and merges the values of definitions.

export const isTable = (value) => typeof value === 'object' && !Array.isArray(value);
export const namesOf = (...tables) => [...new Set(tables.flatMap(Object.keys))];

/** A definition may have one value in place of a list. */
export const listOf = (value) => [value ?? []].flat();

/** The order of keys does not count, and a key whose value is undefined is absent. */
export function isSame(one, other) {
  if (typeof one !== 'object' || typeof other !== 'object') return Object.is(one, other);
  return isTable(one) === isTable(other) && namesOf(one, other).every((name) => isSame(one[name], other[name]));
}

/** The shortest range of `before` whose replacement by `added` gives `after`. */
export function spliceOf(before, after) {
  const shared = Math.min(before.length, after.length);
  let [start, tail] = [0, 0];
  while (start < shared && isSame(before[start], after[start])) start++;
  while (start + tail < shared && isSame(before.at(-1 - tail), after.at(-1 - tail))) tail++;
  return { start, end: before.length - tail, added: after.slice(start, after.length - tail) };
}

/** Joins two changes of `base`. It throws if both touch the same key, or the same items of a list. */
export function merge(base, mine, theirs, path = []) {
  if (isSame(base, mine) || isSame(mine, theirs)) return theirs;
  if (isSame(base, theirs)) return mine;
  if ([base ?? {}, mine, theirs].every(isTable)) {
    const entry = (name) => [name, merge(base?.[name], mine[name], theirs[name], [...path, name])];
    return Object.fromEntries(namesOf(theirs, mine).map(entry));
  }
  const list = base ?? [];
  if ([list, mine, theirs].every(Array.isArray)) {
    const splices = [spliceOf(list, theirs), spliceOf(list, mine)];
    const [first, second] = splices.sort((a, b) => a.start - b.start || a.end - b.end);
    const apply = (items, { start, end, added }) => items.toSpliced(start, end - start, ...added);
    if (first.end <= second.start) return apply(apply(list, second), first);
  }
  throw new Error(
    `Nothing was saved, because somebody else has also changed ${path.join('.')}. Cancel to see their version.`,
  );
}
