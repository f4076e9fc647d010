// Changes the values of a TOML text in place, so that its comments, its layout and all other keys stay.

import { getStaticTOMLValue, parseTOML } from 'toml-eslint-parser';
import { isSame, isTable, namesOf, spliceOf } from './values.js';

const treeOf = (text) => parseTOML(text, { tomlVersion: '1.1' });

export const parse = (text) => getStaticTOMLValue(treeOf(text));

/** Returns a text that means exactly `wanted`, or throws. */
export function patch(text, wanted) {
  if (isSame(parse(text), wanted)) return text;
  const patched = update(text && `${text.trimEnd()}\n`, [], parse(text), wanted);
  if (!isSame(parse(patched), wanted)) throw new Error('A form cannot make this change. Please edit the TOML.');
  return `${patched.trim()}\n`;
}

function update(text, path, before, after) {
  if (isSame(before, after)) return text;
  if (after === undefined) return remove(text, path);
  if (before === undefined) return add(text, path, after);
  const updateAll = (steps) =>
    steps.reduce((text, step) => update(text, [...path, step], before[step], after[step]), text);
  if (isTable(before) && isTable(after)) {
    const updated = updateAll(namesOf(after, before));
    // A table of dotted keys vanishes with its last one.
    return below(updated, path).length ? updated : add(updated, path, {});
  }
  const value = find(text, path)?.value;
  if (Array.isArray(before) && (value ? Array.isArray(after) : areTables(after))) {
    const splice = spliceOf(before, after);
    const isOneItem = before.length === after.length && splice.added.length === 1;
    return isOneItem ? updateAll([splice.start]) : updateList(text, path, before, splice);
  }
  return value ? replace(text, value.range, inline(after)) : add(remove(text, path), path, after);
}

/** A table that only moves keeps its text. */
function updateList(original, path, before, { start, end, added }) {
  let text = original;
  added.forEach((item, number) => {
    const [list, at] = [find(text, path)?.value, end + number];
    if (list) return (text = insertItem(text, list, at, inline(item)));
    const from = before.findIndex((old, index) => index >= start && index < end && isSame(old, item));
    const moved = below(original, [...path, from]).map(({ node }) => original.slice(...linesOf(original, node)));
    const [next, last] = [find(text, [...path, at]), below(text, path).at(-1)];
    const table = moved.join('\n') || section(path, item);
    text = next
      ? insert(text, linesOf(text, next.node)[0], `${table}\n`)
      : insert(text, lineEnd(text, last.node.range[1]), `\n${table}`);
  });
  for (let at = end - 1; at >= start; at--) text = remove(text, [...path, at]);
  return text;
}

function add(text, path, value) {
  if (path.length === 1 && areTables(value)) return [text, ...value.map((item) => section(path, item))].join('\n');
  const parents = partsOf(text).filter((part) => startsWith(path, part.path));
  const parent = parents.sort((a, b) => a.path.length - b.path.length).at(-1);
  const line = pair(path.slice(parent.path.length), value);
  if (parent.value) return insertItem(text, parent.value, parent.value.body.length, line);
  const last = parent.node.body.findLast(({ type }) => type === 'TOMLKeyValue') ?? parent.node.key;
  return insert(text, last ? lineEnd(text, last.range[1]) : 0, `${line}\n`);
}

function remove(text, path) {
  const node = below(text, path).at(-1)?.node;
  if (!node) return text;
  let [start, end] = linesOf(text, node);
  if (['TOMLArray', 'TOMLInlineTable'].includes(node.parent.type)) {
    const { tokens } = treeOf(text);
    const previous = tokens.findLast(({ range }) => range[1] <= node.range[0]);
    const next = tokens.find(({ range }) => range[0] >= node.range[1]);
    const isAlone = previous.range[1] <= start && /^\s*,?\s*(#.*)?\s*$/.test(text.slice(node.range[1], end));
    if (next.value === ',' && !(isAlone && next.range[1] <= end))
      [start, end] = [node.range[0], next.range[1] + (text[next.range[1]] === ' ')];
    else if (!isAlone) [start, end] = [(previous.value === ',' ? previous : node).range[0], node.range[1]];
  } else if (node.type === 'TOMLTable' && text[end] === '\n') end++;
  const rest = replace(text, [start, end], '');
  return below(text, path).length > 1 ? remove(rest, path) : rest;
}

/** Inserts into an array or an inline table. A table begins a line, and so does an item whose neighbour does. */
function insertItem(text, container, at, item) {
  const items = container.elements ?? container.body;
  if (!items.length) return insert(text, container.range[0] + 1, container.body ? ` ${item} ` : item);
  const neighbour = items[at] ?? items.at(-1);
  const [start, end] = neighbour.range;
  const indent = text.slice(lineStart(text, start), start);
  const [top, bottom] = linesOf(text, neighbour);
  const comma = item.startsWith('{') ? ',\n  ' : ', ';
  if (items[at]) return indent.trim() ? insert(text, start, item + comma) : insert(text, top, `${indent}${item},\n`);
  const isOwnLine = !indent.trim() && text[end] === ',' && bottom < container.range[1];
  return isOwnLine ? insert(text, bottom, `${indent}${item},\n`) : insert(text, end, comma + item);
}

/** All tables, pairs and items with their paths, in the order of the text. A table with a header has no `value`. */
function partsOf(text) {
  function visit(node, path) {
    const value = { TOMLKeyValue: node.value, TOMLTable: null, TOMLTopLevelTable: null }[node.type];
    const { body, elements } = value ?? node;
    const pathOf = (child, at) => child.resolvedKey ?? path.concat(elements ? at : getStaticTOMLValue(child.key));
    const children = (body ?? elements ?? []).flatMap((child, at) => visit(child, pathOf(child, at)));
    return [{ path, node, value: value === undefined ? node : value }, ...children];
  }
  return visit(treeOf(text).body[0], []);
}

const areTables = (value) => Array.isArray(value) && value.length > 0 && value.every(isTable);
const startsWith = (path, prefix) => prefix.every((step, at) => path[at] === step);
const find = (text, path) => partsOf(text).find((part) => isSame(part.path, path));

/** The outermost parts that make up the value at a path. */
function below(text, path) {
  let end = 0;
  return partsOf(text).filter(({ path: own, node: { range } }) => {
    const isOutermost = startsWith(own, path) && range[0] >= end;
    if (isOutermost) end = range[1];
    return isOutermost;
  });
}

const replace = (text, [start, end], part) => text.slice(0, start) + part + text.slice(end);
const insert = (text, at, part) => replace(text, [at, at], part);
const lineStart = (text, at) => text.slice(0, at).lastIndexOf('\n') + 1;
const lineEnd = (text, at) => text.indexOf('\n', at) + 1;

/** The whole lines of a node. The comments right above a table or an item belong to it. */
function linesOf(text, { type, range }) {
  let start = lineStart(text, range[0]);
  for (const comment of type === 'TOMLKeyValue' ? [] : treeOf(text).comments.toReversed()) {
    const [at] = comment.range;
    if (lineEnd(text, at) === start && !text.slice(lineStart(text, at), at).trim()) start = lineStart(text, at);
  }
  return [start, lineEnd(text, range[1])];
}

const dotted = (names) => names.map((name) => (/^[\w-]+$/.test(name) ? name : inline(name))).join('.');
const pair = (names, value) => `${dotted(names)} = ${inline(value)}`;
const pairs = (table) =>
  Object.entries(table).flatMap(([name, value]) => (value === undefined ? [] : pair([name], value)));
const section = (path, table) =>
  [`[[${dotted(path.filter((step) => typeof step === 'string'))}]]`, ...pairs(table), ''].join('\n');

function inline(value) {
  if (Array.isArray(value)) return `[${value.map(inline).join(', ')}]`;
  if (isTable(value)) return isSame(value, {}) ? '{}' : `{ ${pairs(value).join(', ')} }`;
  const isLiteral = /["\\]/.test(value) && !/['\p{Cc}]/u.test(value);
  return isLiteral ? `'${value}'` : JSON.stringify(value).replaceAll('\x7f', '\\u007f');
}
