// This file draws the cluster and keeps it up to date.
"use strict";
// Data from the server is only inserted as text, never as markup: use textContent,
// dataset and constant class names.
const byId = id => document.getElementById(id);
let data = null;          // the last status.json
let ahead = 0;            // clock of the controller minus clock of the browser, in ms
let chosen = null;        // name of the slot that is explained
let matching = null;      // during a search, by group and index: "y" or "n"
const groups = new Map(); // by name: the elements of a group

function make(tag, parent, text, className) {
  const e = document.createElement(tag);
  if (text !== undefined) e.textContent = text;
  if (className) e.className = className;
  parent.append(e);
  return e;
}
const count = n => n.toLocaleString("en");
const now = () => Date.now() + ahead;
function span(ms) {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 60) return s + "\u00a0s";
  if (s < 3600) return Math.floor(s / 60) + "\u00a0min";
  if (s < 86400) return Math.floor(s / 3600) + "\u00a0h " + Math.floor(s % 3600 / 60) + "\u00a0min";
  return Math.floor(s / 86400) + "\u00a0days";
}
const ago = time => span(now() - Date.parse(time));
const perHour = price => price.toLocaleString("en", { minimumFractionDigits: 2, maximumFractionDigits: 6 }) + "/h";
const classOf = state => state.replaceAll(" ", "-");
const poolOf = group => (data.pools || []).find(p => p.group === group);
const clock = new Intl.DateTimeFormat("en-GB", { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" });

/** Returns the JSON of an answer, or {refused: its text}. @type {(path: string, args: Object, method?: string) => Promise<Object>} */
async function ask(path, args, method = "GET") {
  const r = await fetch(path + "?" + new URLSearchParams(args), { method, signal: AbortSignal.timeout(20000) });
  if (!r.ok) return { refused: (await r.text()).trim() || "status " + r.status };
  return r.status === 204 ? {} : r.json();
}

/**
 * Replaces only the children that have changed, so that a selected ID can be copied.
 * @type {(parent: HTMLElement, build: (next: DocumentFragment) => void) => void}
 */
function redraw(parent, build) {
  const next = document.createDocumentFragment(), old = [...parent.childNodes];
  build(next);
  for (const child of [...next.childNodes]) {
    const before = old.shift();
    if (!before) parent.append(child);
    else if (!before.isEqualNode(child)) before.replaceWith(child);
  }
  for (const child of old) child.remove();
}

/** @type {(badge: {text: string, urgency: number}) => void} */
function showBadge({ text, urgency }) {
  byId("state").textContent = byId("state").dataset.state = text;
  byId("state").dataset.urgency = urgency;
  document.title = `${text} – ${byId("run").textContent}`;
}

function show() {
  const s = data.status;
  byId("run").textContent = s.runId;
  showBadge(data.badge);
  byId("counts").textContent = aboutCounts(s);
  byId("generation").textContent = "generation " + s.generation;
  offer(byId("pause"), "pause", "", !s.paused);
  offer(byId("pause-all"), "pause-all", "", !s.pausedAll);
  offer(byId("resume"), "resume", "", s.paused);
  showGroups();
  showList(byId("attention"), data.attention, (li, c) => {
    li.dataset.bad = c.urgency;
    if (!c.state) return li.append(c.text);
    make("b", li, `${count(c.slots)} ${c.state} `);
    li.append((c.slots > 1 ? "such as " : "") + c.node + (c.summary ? ": " + c.summary : ""));
  }, !data.attention.length && "Nothing");
  byId("forgotten").parentNode.hidden = !data.forgotten.length;
  showEntries(byId("forgotten"), data.forgotten, (s.strangers || 0) + (s.orphans || 0));
  byId("watched").textContent = `This process has watched since ${clock.format(new Date(data.since))}.`;
  showEvents(byId("events"), data.events.filter(e => !e.restored));
  showEvents(byId("restored"), data.events.filter(e => e.restored));
  byId("earlier").hidden = !data.events.some(e => e.restored);
  drawCells();
}

/** @type {(list: HTMLElement, events: {at: string, text: string, slots: number, bad?: boolean}[]) => void} */
function showEvents(list, events) {
  showList(list, events, (li, e) => {
    li.dataset.bad = e.bad ? 1 : 0;
    make("time", li, clock.format(new Date(e.at)) + " ");
    li.append(e.text.replace(/^\w+/, kind => kind.replace(/\B[A-Z]/g, letter => " " + letter.toLowerCase())));
    if (e.slots > 1) make("b", li, ` and ${count(e.slots - 1)} more`);
  }, !events.length && "None");
}

function showList(list, items, fill, note) {
  redraw(list, next => {
    for (const item of items) {
      const li = make("li", next);
      if (item.node) {
        li.dataset.node = item.node;
        li.tabIndex = 0;
      }
      fill(li, item);
    }
    if (note) make("li", next, note, "soft");
  });
}

function showGroups() {
  const states = new Map(data.slots.map(g => [g.group, g.states])), seen = new Set(), totals = new Map();
  const all = (data.status.groups || []).map(g => [g.group, g]);
  const known = new Map(all);
  for (const name of states.keys()) if (!known.has(name)) all.push([name, null]); // machines without a group
  for (const [name, g] of all) {
    seen.add(name);
    let parts = groups.get(name);
    if (!parts) {
      const box = make("section", byId("groups")), head = make("div", box, undefined, "row");
      parts = { box, slots: [] };
      make("h2", head, name);
      parts.text = make("span", head);
      parts.retry = make("button", head, "Retry the rollout");
      parts.back = make("button", head, "Roll back");
      parts.resize = make("button", head, "Resize");
      parts.alternatives = make("p", box, undefined, "soft");
      parts.halt = make("pre", box);
      parts.pool = make("p", box);
      parts.cells = make("div", box, undefined, "cells");
      parts.cells.dataset.group = name;
      groups.set(name, parts);
    }
    parts.text.textContent = g ? aboutGroup(g) : "";
    const alternatives = (data.status.alternatives || []).filter(a => a.group === name);
    if (alternatives.length && data.unlisted[name]) alternatives.push({ name: "without an alternative", machines: data.unlisted[name] });
    parts.alternatives.textContent = alternatives.map(aboutAlternative).join(" · ");
    parts.halt.hidden = !g?.halted; // the slot that failed may be gone
    redraw(parts.halt, next => next.append(g?.haltReason || ""));
    const pool = poolOf(name);
    parts.pool.hidden = !pool;
    parts.pool.textContent = pool ? aboutPool(pool) : "";
    offer(parts.retry, "retry", name, g?.halted);
    offer(parts.back, "roll-back", name, data.fallbacks?.includes(name));
    offer(parts.resize, "resize", name, g && !pool && name !== "/orphans", g?.desired);
    showCells(parts, states.get(name) || "", totals);
  }
  for (const [name, parts] of groups) {
    if (seen.has(name)) continue;
    parts.box.remove();
    groups.delete(name);
  }
  redraw(byId("legend"), next => {
    for (const state of data.states.filter(state => totals.has(state))) {
      const key = make("button", next);
      key.dataset.state = state;
      make("i", key, undefined, "swatch " + classOf(state));
      key.append(`${state} ${count(totals.get(state))}`);
    }
  });
}

/**
 * Describes the cluster or a group. "0 of 1,200 ready" would make a rollout look like an outage.
 * @type {(s: {ready: number, up: number, desired: number, billed: number, spendPerHour?: number, maxSpendPerHour?: number, unpriced?: number}) => string}
 */
function aboutCounts(s) {
  const working = s.up > s.ready ? `${count(s.up)} up, ${count(s.desired)} desired` : `${count(s.ready)} of ${count(s.desired)} ready`;
  let text = `${working}, ${count(s.billed)} billed`;
  if (s.spendPerHour || s.maxSpendPerHour) text += `, spends ${perHour(s.spendPerHour || 0)}`;
  if (s.maxSpendPerHour) text += ` of at most ${perHour(s.maxSpendPerHour)}`;
  return text + (s.unpriced ? ` (${count(s.unpriced)} without a price)` : "");
}

/** @type {(a: {name: string, machines: number, reason?: string}) => string} */
const aboutAlternative = a => `${a.name}: ${count(a.machines)}` + (a.reason ? ` (closed: ${a.reason})` : "");

function aboutGroup(g) {
  let text = aboutCounts(g);
  if (g.surplus) text += `; ${count(g.surplus)} billed and not desired`;
  if (g.suspected) text += `; ${count(g.suspected)} suspected`;
  if (g.notReadySince) text += `; incomplete for ${ago(g.notReadySince)}`;
  if (g.halted) text += `; rollout halted ${ago(g.rolloutSince)} ago`;
  else if (g.rolloutSince) text += `; rollout for ${ago(g.rolloutSince)}`;
  return text + (g.rolloutSince ? `, ${count(g.ready)} with the new spec` : "");
}

function aboutPool(p) {
  let text = `Jobs: ${count(p.claims)} running, ${count(p.waiting)} waiting`;
  if (p.waitingSince) text += `, the first for ${ago(p.waitingSince)}`;
  if (p.waits.count) text += `; mean wait ${span(p.waits.sum / p.waits.count / 1e6)}`;
  return text + `. Machines: ${count(p.busy)} busy, ${count(p.idle)} idle, ${count(p.starting)} starting.`;
}

/** Yields the index and the letter of each slot. @type {(runs: string) => Iterable<[number, string]>} */
function* lettersOf(runs) {
  let index = 0;
  for (const [, letter, times] of runs.matchAll(/([-a-z])(\d*)/g)) {
    const end = index + Number(times || 1);
    while (letter !== "-" && index < end) yield [index++, letter];
    index = end;
  }
}

// showCells sets the index and the state of each cell. Then drawCells draws them.
function showCells(parts, runs, totals) {
  let at = 0;
  for (const [index, letter] of lettersOf(runs)) {
    const cell = parts.slots[at++] ??= make("i", parts.cells);
    cell.index = index;
    cell.state = data.states[letter.charCodeAt(0) - 97];
    totals.set(cell.state, (totals.get(cell.state) || 0) + 1);
  }
  for (const cell of parts.slots.splice(at)) cell.remove();
  parts.cells.classList.toggle("few", data.status.desired <= 200);
}

const nameOf = cell => cell.parentNode.dataset.group + "-" + cell.index;

// drawCells colors the cells and dims those that the search does not find.
function drawCells() {
  for (const [name, parts] of groups) {
    for (const cell of parts.slots) {
      const matches = !matching || matching.get(name)?.get(cell.index) === "y";
      const look = classOf(cell.state) + (matches ? "" : " other") + (name + "-" + cell.index === chosen ? " chosen" : "");
      if (cell.look !== look) cell.className = cell.look = look;
    }
  }
}

function showChart() {
  const end = now(), points = [...data.history, [end, ...data.counts]];
  const begin = Math.max(Date.parse(data.since), end - 24 * 3600e3), top = Math.max(1, ...points.flatMap(p => p.slice(1)));
  ["desired", "billed", "up", "ready"].forEach((name, i) => {
    let line = "";
    for (const p of points) {
      const x = 1000 * (Math.max(p[0], begin) - begin) / Math.max(1, end - begin), y = 118 - 114 * p[i + 1] / top;
      line += (line ? "H" : "M") + x.toFixed(1) + (line ? "V" : " ") + y.toFixed(1);
    }
    byId("chart").querySelector("." + name).setAttribute("d", line);
  });
  byId("top").textContent = "top: " + count(top);
  byId("since").textContent = `the last ${span(end - begin)}, since ${clock.format(begin)}` +
    (begin <= Date.parse(data.since) ? ", when this process began to watch" : "");
}

function lost(e) {
  console.warn(e);
  document.body.dataset.lost = true;
  showBadge({ text: "connection lost", urgency: 2 });
}

// Each answer is complete, so a lost connection needs no special care.
let tag = "";
async function update() {
  try {
    const r = await fetch("status.json", { headers: tag ? { "If-None-Match": tag } : {}, signal: AbortSignal.timeout(10000) });
    if (r.status === 200) {
      data = await r.json();
      tag = r.headers.get("ETag");
      ahead = Date.parse(data.status.now) - Date.now();
    } else if (r.status !== 304) throw new Error("status " + r.status);
    show(); // also without news, because ages grow
    delete document.body.dataset.lost;
    showChart();
    if (!performance.getEntriesByName("shown").length) performance.mark("shown");
    await explain();
    if (r.status === 200 && byId("search").value) await search();
  } catch (e) {
    lost(e);
  }
  setTimeout(update, document.hidden ? 10000 : 1000);
}
