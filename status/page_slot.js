// This file searches for slots and shows the chosen one.

/**
 * @typedef {{provider?: string, id?: string, address?: string, type?: string, region?: string, zone?: string,
 *   rentedAt?: string, rentedFor?: string, alternative?: string, pricePerHour?: number}} Machine
 * @typedef {{node?: string, state: string, leaving?: string, machine?: Machine, activity?: string, jobs?: string[], moreJobs?: number,
 *   agent?: string, awaitsAgent?: boolean, power?: string}} Entry
 * @typedef {{node: string, attempt: number, failedAt?: string, reason?: string, text?: string}} BootLog
 * @typedef {[string, string | number | undefined]} Fact
 */

/** @type {(m?: Machine) => Fact[]} */
const factsOf = (m = {}) => [["provider", m.provider], ["ID", m.id], ["address", m.address], ["type", m.type], ["region", m.region],
  ["zone", m.zone], ["age", m.rentedAt && ago(m.rentedAt)], ["rented for", m.rentedFor], ["alternative", m.alternative],
  ["price", m.pricePerHour && perHour(m.pricePerHour)]];

/** @type {(list: HTMLElement, entries: Entry[], total: number) => void} */
function showEntries(list, entries, total) {
  showList(list, entries, (li, e) => {
    make("i", li, undefined, "swatch " + lookOf(e));
    make("b", li, (e.node || e.machine.id) + " ");
    li.append(e.state + (e.leaving && e.leaving !== e.state ? ` (${e.leaving})` : "") + (activityOf(e) ? ", " + activityOf(e) : ""));
    for (const [i, job] of (e.jobs || []).entries()) {
      li.append(i ? ", " : " with ");
      make("span", li, job, "job");
    }
    if (e.moreJobs) li.append(` and ${count(e.moreJobs)} more`);
    if (e.agent) make("span", make("div", li, "agent "), e.agent, "name");
    make("div", li, factsOf(e.machine).filter(([, value]) => value).map(fact => fact.join(" ")).join(" · "), "soft");
  }, total > entries.length && `and ${count(total - entries.length)} more`);
}

/** @type {(list: HTMLElement, facts: Fact[]) => void} */
function showFacts(list, facts) {
  redraw(list, next => {
    for (const [name, value] of facts.filter(([, value]) => value)) {
      make("dt", next, name);
      make("dd", next, value);
    }
  });
}

/** @type {(slot: {failure?: string, failedReason?: string, cause?: string, ready?: boolean}) => void} */
function showFailure({ failure, failedReason, cause, ready }) {
  byId("failure").hidden = !failure;
  byId("failure-name").textContent = failedReason ? "Failure" : "Failure of the previous attempt";
  redraw(byId("failure-text"), next => next.append(failure || ""));
  byId("failure-help").hidden = ready || cause !== "other"; // the other causes are the provider's
}

/** The reason is left out if the panel has it already. @type {(logs: BootLog[], failure?: string) => void} */
function showLogs(logs, failure) {
  const known = new Set(byId("logs").children);
  redraw(byId("logs"), next => {
    for (const log of logs) {
      make("b", next, log.failedAt ? `End of the agent's log in attempt ${log.attempt}, which failed ${ago(log.failedAt)} ago` : "End of the agent's log so far");
      if (log.reason && !failure?.startsWith(log.reason.replace(/…$/, ""))) make("div", next, log.reason);
      make("pre", next, log.text);
    }
  });
  for (const text of byId("logs").querySelectorAll("pre")) if (!known.has(text)) text.scrollTop = text.scrollHeight; // the last line says most
  if (logs.length) byId("failure-help").hidden = true;
}

/** Puts a search into the address of the page, so that it outlasts a reload. @type {(text: string) => void} */
function keepInAddress(text) {
  const args = new URLSearchParams(location.search);
  if (text === (args.get("q") || "")) return;
  if (text) args.set("q", text);
  else args.delete("q");
  history.replaceState(null, "", "?" + args);
}

/** Lists the matches, dims all other cells, and returns the first match. @type {() => Promise<Entry | undefined>} */
async function search() {
  const text = byId("search").value.trim();
  keepInAddress(text);
  const answer = text ? await ask("search.json", { q: text }) : {};
  if (text !== byId("search").value.trim()) return;
  matching = answer.cells && new Map(Object.entries(answer.cells).map(([group, runs]) => [group, new Map(lettersOf(runs))]));
  byId("found").textContent = answer.refused || (text && count(answer.found) + " found");
  if (answer.found === 0 && data?.pools?.some(p => p.waiting)) byId("found").append(" (a job that waits has no machine yet)");
  showEntries(byId("matches"), answer.entries || [], answer.found);
  drawCells();
  return answer.entries?.[0];
}

/** @type {(id: string) => void} */
function choose(id) {
  chosen = id;
  explain().then(() => byId("slot").scrollIntoView({ block: "nearest" })).catch(lost);
}

/** Slurm's nodes have fixed names, which are lent to machines. @type {(slot: Entry & {group: string}) => string | undefined} */
function lackOfName(slot) {
  if (!entryOf(data?.scalers, slot.group) || !poolOf(slot.group)?.serving) return;
  if (slot.awaitsAgent) return "no name yet; the machine waits for one";
  if (slot.state === "renting" || slot.state === "booting") return "no name yet; the machine gets one after its boot";
}

/** @type {() => Promise<void>} */
async function explain() {
  if (chosen === null) return;
  const id = chosen, [e, logs] = await Promise.all([ask("slot.json", { id }), ask("log.json", { id })]);
  if (id !== chosen) return;
  byId("slot").hidden = false;
  byId("slot-name").textContent = id;
  byId("slot-agent").hidden = !e.agent;
  redraw(byId("slot-agent"), next => next.append(e.agent || ""));
  byId("slot-state").textContent = [e.state, conditionOf(e), activityOf(e)].filter(Boolean).join(", ");
  showList(byId("slot-jobs"), e.jobs || [], (li, job) => {
    make("span", li, "job ", "soft");
    make("span", li, job, "job");
  });
  // A failure may have many lines of output, so it stands only once.
  redraw(byId("slot-text"), next => next.append(e.refused && logs.length ? "The slot is gone, but the log of its last failed boot is kept." : e.refused || e.briefSummary || e.summary));
  byId("details").hidden = Boolean(e.refused);
  showFailure(e);
  showLogs(logs.refused ? [] : logs, e.failure);
  showFacts(byId("slot-facts"), [["agent", e.agent || lackOfName(e)], ...factsOf(e.machine), ["image", e.image], ["stands in for", e.covers], [e.held ? "was to leave because" : "leaves because", e.briefReason || e.deleteReason || e.leaving],
    ["not ready for", e.notReadySince && ago(e.notReadySince)], ["last error", e.lastError !== e.failure && e.lastError]]);
  showFacts(byId("slot-details"), [["stage", e.stage], ["rule", e.sentence?.slice(e.summary.length + 2, -1)],
    ["attempt", e.attempt], ["waits for", e.waitingFor]]);
  const endable = e.attempt && (e.intent === "Active" || e.state === "kept");
  offer(byId("retire"), "retire", e.node, endable);
  offer(byId("replace"), "replace", e.node, endable);
  offer(byId("release"), "release", id, e.state && e.state !== "orphan" && e.leaving !== "undesired" && !poolOf(e.group));
  offer(byId("end-drain"), "end-drain", e.node, e.state === "draining" || e.held);
  drawCells();
}

let typing = 0; // the timer of the next search
byId("search").value = new URLSearchParams(location.search).get("q") || "";
byId("search").oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(() => search().catch(lost), 200);
};
byId("search").onkeydown = e => {
  if (e.key === "Enter") search().then(first => { if (first?.node) choose(first.node); }).catch(lost);
};
byId("legend").onclick = e => {
  const state = e.target.closest("button")?.dataset.state;
  if (!state) return;
  byId("search").value = byId("search").value === state ? "" : state;
  search().catch(lost);
};
byId("close").onclick = () => { chosen = null; byId("slot").hidden = true; drawCells(); };
byId("groups").onclick = e => {
  const node = e.target.index !== undefined ? nameOf(e.target) : e.target.closest("[data-node]")?.dataset.node;
  if (node) choose(node);
};
byId("groups").onkeydown = e => {
  const cell = e.target;
  if (cell.index === undefined) return;
  const neighbor = { ArrowLeft: cell.previousSibling, ArrowRight: cell.nextSibling, Home: cell.parentNode.firstChild, End: cell.parentNode.lastChild }[e.key];
  if (neighbor) neighbor.focus();
  else if (e.key === "Enter" || e.key === " ") choose(nameOf(cell));
  else return;
  e.preventDefault();
};
for (const list of ["attention", "events", "restored", "matches", "forgotten"]) byId(list).onclick = byId(list).onkeydown = e => {
  const li = e.target.closest("li[data-node]");
  if (li && (e.type === "click" || e.key === "Enter")) choose(li.dataset.node);
};
