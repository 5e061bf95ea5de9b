// This file draws the cluster and keeps it up to date. The scripts only display: the server chooses each state, warning and button.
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
/** @type {(slot: {state: string, activity?: string, awaitsAgent?: boolean, power?: string, isOff?: boolean}) => string} */
const lookOf = slot => [classOf(slot.state), slot.activity, slot.awaitsAgent && "no-agent", slot.power, slot.isOff && "off"].filter(Boolean).join(" ");
/** @type {(slot: {activity?: string, awaitsAgent?: boolean, power?: string}) => string | undefined} */
const activityOf = slot => slot.awaitsAgent ? "agent not online" : slot.power || slot.activity;
/** The states of the machines of a reserve, by their letters in status.json. */
const powers = { p: "stopping", s: "stopped", t: "starting", x: "broken" };
const poolOf = group => (data.pools || []).find(p => p.group === group);
/** A group may be called "constructor", which every object inherits. @type {(byGroup: Object | undefined, group: string) => any} */
const entryOf = (byGroup, group) => byGroup && Object.hasOwn(byGroup, group) ? byGroup[group] : undefined;
/** @type {(p: Pool) => boolean} */
const countsPlaces = p => entryOf(data.scalers, p.group)?.places > 1;
const clock = new Intl.DateTimeFormat("en-GB", { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" });

/** Leaves out a password in the address of the page, with which fetch would refuse. @type {(path: string) => URL} */
const urlOf = path => new URL(path, location.origin + location.pathname);

/** Returns the JSON of an answer, or {refused: its text}. @type {(path: string, args: Object, method?: string) => Promise<Object>} */
async function ask(path, args, method = "GET") {
  const r = await fetch(urlOf(path + "?" + new URLSearchParams(args)), { method, signal: AbortSignal.timeout(20000) });
  if (!r.ok) return { refused: await reasonOf(r) };
  return r.status === 204 ? {} : r.json();
}

/** Returns why a request was refused. A proxy may answer with a whole web page instead. @type {(r: Response) => Promise<string>} */
async function reasonOf(r) {
  const text = r.headers.get("Content-Type")?.startsWith("text/plain") ? (await r.text()).trim() : "";
  return text.slice(0, 2000) || `status ${r.status} ${r.statusText}`.trim();
}

/** @type {(badge: {text: string, urgency: number}) => void} */
function showBadge({ text, urgency }) {
  byId("state").textContent = byId("state").dataset.state = text;
  byId("state").dataset.urgency = urgency;
  document.title = `${text} – ${byId("run").textContent}`;
}

function show() {
  const s = data.status;
  byId("run").textContent = data.name ? `${data.name} (${s.runId})` : s.runId;
  showBadge(data.badge);
  byId("spend").hidden = !s.maxSpendPerHour;
  byId("spend").value = s.maxSpendPerHour ? (s.spendPerHour || 0) / s.maxSpendPerHour : 0;
  byId("generation").textContent = "generation " + s.generation;
  byId("version").textContent = data.version || "";
  showButtons(byId("buttons"), data.buttons);
  showGroups();
  const concerns = data.attention.filter(c => c.urgency || !c.sinceMoved); // a queue that works is shown with its group
  showList(byId("attention"), concerns, (li, c) => {
    li.dataset.bad = c.urgency;
    if (c.since && !c.sinceMoved) make("b", li, `${ago(c.since)} in the queue `);
    if (c.since && c.sinceMoved && hasStood(c.since)) make("b", li, `The queue has not got shorter for ${ago(c.since)}. `);
    if (c.state) {
      make("b", li, `${count(c.slots)} ${c.state} `);
      li.append((c.slots > 1 ? "such as " : "") + c.node + (c.summary ? ": " + c.summary : ""));
    } else li.append(c.brief || c.text); // a click on the line shows the whole text
    showRemedies(li, c);
  }, !concerns.length && "Nothing", c => c.node || c.group);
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
    li.append(e.lead ? e.text.replace(/^\w+/, e.lead) : e.text);
    if (e.slots > 1) make("b", li, ` and ${count(e.slots - 1)} more`);
  }, !events.length && "None", e => `${e.node} ${e.text}`);
}

/** note is a last line, if any. A line keeps the focus for as long as keyOfItem returns the same for it. */
function showList(list, items, fill, note, keyOfItem = item => item.node) {
  redraw(list, next => {
    for (const item of items) {
      const li = make("li", next);
      li.key = keyOfItem(item);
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
  const known = new Map((data.status.groups || []).map(g => [g.group, g]));
  let previous = null; // the box of the last group
  // The status lacks machines without a group, and may lack a task that has ended.
  for (const name of inOrderOfNeeds([...known.keys(), ...Object.keys(data.groups || {}), ...states.keys()])) {
    const g = known.get(name), outline = outlineOf(name);
    seen.add(name);
    let parts = groups.get(name);
    if (!parts) {
      const box = make("section", byId("groups")), head = make("div", box, undefined, "row");
      parts = { box, slots: [] };
      make("h2", head, outline.title || name);
      parts.kind = make("span", head, undefined, "kind");
      parts.text = make("span", head);
      parts.buttons = make("span", head, undefined, "buttons");
      parts.needs = make("span", head, undefined, "needs");
      parts.verdicts = make("div", box);
      parts.images = make("p", box, undefined, "images");
      parts.alternatives = make("p", box, undefined, "soft");
      parts.halt = make("pre", box, undefined, "halt");
      parts.boot = make("p", box, undefined, "boot");
      parts.pool = make("p", box);
      parts.cells = make("div", box, undefined, "cells");
      parts.cells.dataset.group = name;
      groups.set(name, parts);
    }
    const place = previous ? previous.nextSibling : byId("groups").firstChild;
    if (place !== parts.box) place.before(parts.box);
    previous = parts.box;
    showOutline(parts, outline);
    showImages(parts.images, entryOf(data.images, name) || [], g?.halted);
    const alternatives = (data.status.alternatives || []).filter(a => a.group === name);
    if (alternatives.length && data.unlisted[name]) alternatives.push({ name: "without an alternative", machines: data.unlisted[name] });
    parts.alternatives.textContent = alternatives.map(aboutAlternative).join(" · ");
    parts.halt.hidden = !g?.halted; // the slot that failed may be gone
    redraw(parts.halt, next => next.append(g?.haltReason || ""));
    showFailedBoot(parts.boot, entryOf(data.failedBoots, name));
    const pool = poolOf(name);
    showCells(parts, states.get(name) || "", entryOf(data.activity, name) || "", outline.offline || "", totals, Boolean(outline.members));
    if (outline.members) showMembers(parts.slots, outline);
    parts.text.textContent = g ? aboutGroup(g, outline) : "";
    parts.pool.hidden = !pool;
    parts.pool.textContent = pool ? `${aboutJobs(pool)}\n${aboutMachines(pool, parts.slots)}` : "";
    showButtons(parts.buttons, outline.buttons);
  }
  for (const [name, parts] of groups) {
    if (seen.has(name)) continue;
    drop(parts.box);
    groups.delete(name);
  }
  byId("counts").textContent = aboutCounts(data.status, Object.values(data.groups || {}).reduce((sum, o) => sum + (o.lingering || 0), 0));
  document.body.toggleAttribute("data-cluster", Object.values(data.groups || {}).some(o => o.needs || o.membership || o.task));
  redraw(byId("legend"), next => {
    const activities = new Map([["busy", "ready busy"], ["idle", "ready idle"], ["agent not online", "ready no-agent"]]);
    for (const power of Object.values(powers)) activities.set(power, "ready " + power);
    for (const state of [...data.states, ...activities.keys()].filter(state => totals.has(state))) {
      const key = make("button", next);
      key.key = key.dataset.state = state;
      make("i", key, undefined, "swatch " + (activities.get(state) || classOf(state)));
      key.append(`${state} ${count(totals.get(state))}`);
    }
  });
}

/**
 * Describes the cluster or a group. "0 of 1,200 ready" would make a rollout look like an outage.
 * @type {(s: {ready: number, up: number, desired: number, billed: number, spendPerHour?: number, maxSpendPerHour?: number, unpriced?: number}, lingering?: number) => string}
 */
function aboutCounts(s, lingering) {
  const counts = [];
  if (s.up > s.ready) counts.push(`${count(s.up)} up`, `${count(s.desired)} desired`);
  else if (s.desired) counts.push(`${count(s.ready)} of ${count(s.desired)} ready`);
  if (lingering) counts.push(count(lingering) + (counts.length ? " more" : "") + (lingering > 1 ? " serve until they can leave" : " serves until it can leave"));
  let text = s.desired || s.billed ? [...counts, `${count(s.billed)} billed`].join(", ") : "no machines";
  if (s.spendPerHour || s.maxSpendPerHour) text += `, spends ${perHour(s.spendPerHour || 0)}`;
  if (s.maxSpendPerHour) text += ` of at most ${perHour(s.maxSpendPerHour)}`;
  return text + (s.unpriced ? ` (${count(s.unpriced)} without a price)` : "");
}

/** @type {(line: HTMLElement, images: {name: string, desired?: boolean, fallback?: boolean, working: number}[], halted: unknown) => void} */
function showImages(line, images, halted) {
  const alone = images.length === 1 && images[0].desired;
  line.hidden = !images.length;
  redraw(line, next => images.forEach((image, i) => {
    next.append(i ? " · " : images.length > 1 ? "Images: " : "Image: ");
    make("span", next, image.name || "(none)", "name");
    if (alone) return;
    const role = image.desired ? (halted && !image.fallback ? "desired, halted" : "desired") : image.fallback ? "fallback" : "old";
    next.append(` (${role})` + (data.slots.length ? `: ${count(image.working)} working` : ""));
  }));
}

/** @type {(line: HTMLElement, boot?: BootLog) => void} */
function showFailedBoot(line, boot) {
  line.hidden = !boot;
  redraw(line, next => {
    if (!boot) return;
    next.append(`Last failed boot: ${boot.node}, ${ago(boot.failedAt)} ago. `);
    make("button", next, "Show its log").dataset.node = boot.node;
  });
}

/** @type {(a: {name: string, machines: number, reason?: string}) => string} */
const aboutAlternative = a => `${a.name}: ${count(a.machines)}` + (a.reason ? ` (closed: ${a.reason})` : "");

/** @type {(g: Object, o: Outline) => string} */
function aboutGroup(g, o) {
  if (!g.desired && !g.billed && o.verdicts) return ""; // they say why it has no machines
  let text = aboutCounts(g, o.lingering);
  if (g.surplus && g.desired) text += `; ${count(g.surplus)} billed and not desired`;
  if (g.suspected) text += `; ${count(g.suspected)} suspected`;
  if (g.notReadySince) text += `; incomplete for ${ago(g.notReadySince)}`;
  if (g.halted) text += `; rollout halted ${ago(g.rolloutSince)} ago`;
  else if (g.rolloutSince) text += `; rollout for ${ago(g.rolloutSince)}` + (g.stalled ? " and stalled" : "");
  return text + (g.rolloutSince ? `, ${count(g.ready)} up to date` : "");
}

/**
 * @typedef {{group: string, serving: boolean, queueUnknown?: boolean, claims: number, waiting: number, waitingSince?: string, reason?: string,
 *   waits: {count: number, sum: number}, busy: number, idle: number, starting: number, stopped?: number,
 *   max: number, warm: number, reserve?: number}} Pool
 */

/** @type {(p: Pool) => string} */
function aboutJobs(p) {
  if (!p.serving) return "The jobs are not known at the moment.";
  if (entryOf(data.scalers, p.group)) return aboutQueue(p);
  let text = `Jobs: ${count(p.claims)} running, ${count(p.waiting)} waiting`;
  if (p.waitingSince) text += `, the oldest for ${ago(p.waitingSince)}`;
  if (p.reason) text += ` (${p.reason})`;
  // The mean is that of the jobs that got a machine, so it says nothing about a queue that is stuck.
  if (p.waits.count && !p.waiting) text += `; mean wait so far ${span(p.waits.sum / p.waits.count / 1e6)}`;
  return text + ".";
}

/** A scaler knows neither how many jobs run nor when one arrived, but only when its queue last moved. @type {(p: Pool) => string} */
function aboutQueue(p) {
  if (p.queueUnknown) return "Queue: unknown, so the counts of machines may be out of date.";
  if (!p.waiting) return "Queue: empty.";
  const unit = (countsPlaces(p) ? "place" : "job") + (p.waiting > 1 ? "s" : "");
  return `Queue: ${count(p.waiting)} ${unit}${p.reason ? ` (${p.reason})` : ""}${hasStood(p.waitingSince) ? `; it has not got shorter for ${ago(p.waitingSince)}` : ""}.`;
}

/** A queue that works also rests between two jobs, so less than a minute is no news. @type {(movedAt: string) => boolean} */
const hasStood = movedAt => now() - Date.parse(movedAt) >= 60e3;

/** A pool also counts a slot as starting if it gets no machine. Its cell knows better. @type {(p: Pool, cells: {state: string, awaitsAgent: boolean, power?: string}[]) => string} */
function aboutMachines(p, cells) {
  if (!p.serving) return "";
  const inState = state => cells.filter(cell => cell.state === state).length;
  const booted = cells.filter(cell => cell.awaitsAgent || cell.power === "starting").length;
  const starting = cells.length ? inState("renting") + inState("booting") + booted : p.starting;
  const surveyed = n => p.queueUnknown ? "?" : count(n);
  let text = `Machines: ${surveyed(p.busy)} busy, ${surveyed(p.idle)} idle, ${count(starting)} starting`;
  if (p.stopped || p.reserve) text += `, ${count(p.stopped || 0)} stopped`;
  for (const state of ["waiting", "sold out", "at the cap", "failed"]) if (inState(state)) text += `, ${count(inState(state))} ${state}`;
  if (p.max) text += `; the maximum is ${count(p.max)}`;
  if (p.warm) text += `, the warm size is ${count(p.warm)}`;
  return text + (p.reserve ? `, the reserve is ${count(p.reserve)}.` : ".");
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

// showCells sets the index, the state and the activity of each cell. Then drawCells draws them. In a group with names,
// each cell is the start of a row.
function showCells(parts, runs, activityRuns, offlineRuns, totals, isNamed) {
  if (isNamed !== parts.cells.classList.contains("named")) {
    [...parts.cells.children].forEach(drop);
    parts.slots = [];
  }
  const activities = new Map(lettersOf(activityRuns)), offline = new Map(lettersOf(offlineRuns));
  let at = 0;
  for (const [index, letter] of lettersOf(runs)) {
    const cell = parts.slots[at++] ??= isNamed ? makeMember(parts.cells) : makeCell(parts.cells);
    cell.index = index;
    cell.state = data.states[letter.charCodeAt(0) - 97];
    cell.activity = { b: "busy", i: "idle" }[activities.get(index)];
    cell.power = powers[activities.get(index)];
    cell.awaitsAgent = offline.get(index) === "y";
    for (const key of [cell.state, activityOf(cell)]) if (key) totals.set(key, (totals.get(key) || 0) + 1);
  }
  for (const cell of parts.slots.splice(at)) drop(isNamed ? cell.parentNode : cell);
  parts.cells.classList.toggle("named", isNamed);
  parts.cells.classList.toggle("few", !isNamed && data.status.desired <= 200);
}

/** Returns a cell of a large group. Tab reaches one cell of each group, and the arrow keys the others. @type {(parent: HTMLElement) => HTMLElement} */
function makeCell(parent) {
  const cell = make("i", parent);
  cell.role = "button";
  cell.tabIndex = -1;
  return cell;
}

const nameOf = cell => cell.parentNode.dataset.group + "-" + cell.index;

// drawCells colors the cells and dims those that the search does not find.
function drawCells() {
  for (const [name, parts] of groups) {
    for (const cell of parts.slots) {
      const matches = !matching || matching.get(name)?.get(cell.index) === "y";
      const look = lookOf(cell) + (matches ? "" : " other") + (name + "-" + cell.index === chosen ? " chosen" : "");
      if (cell.look !== look) cell.className = cell.look = look;
      const label = `${name}-${cell.index}: ${[cell.state, activityOf(cell)].filter(Boolean).join(", ")}`;
      if (cell.label !== label) cell.title = cell.label = label;
    }
    if (parts.slots[0]?.role) parts.slots[0].tabIndex = 0;
  }
}

/** The server has answered, but not with the status. The message is its reason. */
class Unavailable extends Error {}

let heardAt = 0; // when the server last sent or confirmed the status

function lost(e) {
  console.warn(e);
  const answered = e instanceof Unavailable;
  document.body.dataset.lost = true;
  document.body.toggleAttribute("data-empty", !data);
  showBadge({ text: answered ? "unavailable" : "connection lost", urgency: 2 });
  byId("lost").hidden = false;
  redraw(byId("lost"), next => {
    make("b", next, answered ? "The server says: " + e.message : "The server does not answer.");
    next.append((heardAt ? `Everything below is from ${clock.format(heardAt)}. ` : "") + "The page keeps trying.");
  });
}

// Each answer is complete, so a lost connection needs no special care.
let tag = "";
async function update() {
  try {
    const r = await fetch(urlOf("status.json"), { headers: tag ? { "If-None-Match": tag } : {}, signal: AbortSignal.timeout(10000) });
    if (r.status === 200) {
      data = await r.json();
      tag = r.headers.get("ETag");
      ahead = Date.parse(data.status.now) - Date.now();
    } else if (r.status !== 304) throw new Unavailable(await reasonOf(r));
    heardAt = now();
    show(); // also without news, because ages grow
    delete document.body.dataset.lost;
    delete document.body.dataset.empty;
    byId("lost").hidden = true;
    showChart();
    if (!performance.getEntriesByName("shown").length) performance.mark("shown");
    await explain();
    if (r.status === 200 && byId("search").value) await search();
  } catch (e) {
    lost(e);
  }
  setTimeout(update, document.hidden ? 10000 : 1000);
}
