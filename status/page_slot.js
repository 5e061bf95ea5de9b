// This file searches for slots and shows the chosen one.

/**
 * @typedef {{provider?: string, id?: string, address?: string, type?: string, region?: string, zone?: string,
 *   rentedAt?: string, rentedFor?: string, alternative?: string, pricePerHour?: number}} Machine
 * @typedef {{node?: string, state: string, leaving?: string, machine?: Machine, activity?: string, jobs?: string[], moreJobs?: number,
 *   agent?: string, awaitsAgent?: boolean, power?: string}} Entry
 * @typedef {{node: string, attempt: number, failedAt?: string, reason?: string, text?: string}} BootLog
 * @typedef {[string, string | number | undefined]} Fact
 */

/** Keeps any other port, because machines behind one address differ only in that. @type {(address?: string) => string | undefined} */
const withoutSSHPort = address => address?.replace(/^\[?(.*?)\]?:22$/, "$1");

/** @type {(m?: Machine) => Fact[]} */
const factsOf = (m = {}) => [["provider", m.provider], ["ID", m.id], ["address", withoutSSHPort(m.address)], ["type", m.type], ["region", m.region],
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

/** @type {(slot: {failure?: string, failedReason?: string}, advice?: string) => void} */
function showFailure({ failure, failedReason }, advice = "") {
  byId("failure").hidden = !failure;
  byId("failure-name").textContent = failedReason ? "Failure" : "Failure of the previous attempt";
  redraw(byId("failure-text"), next => next.append(failure || ""));
  redraw(byId("failure-help"), next => next.append(advice));
}

/** @type {(waits: {reason: string, for: string, detail?: string, until?: string}[]) => void} */
function showWaits(waits) {
  showList(byId("slot-waits"), waits, (li, w) => {
    make("b", li, `It waits for ${w.for}` + (w.until ? `, at most ${span(Date.parse(w.until) - now())} more.` : "."));
    make("span", li, " " + w.reason, "soft name");
    if (w.detail) make("div", li, w.detail);
  }, "", w => w.reason);
}

/** The reason is left out if the panel has it already. @type {(logs: BootLog[], failure?: string) => void} */
function showLogs(logs, failure) {
  const known = new Set(byId("logs").children);
  redraw(byId("logs"), next => {
    for (const log of logs) {
      make("b", next, log.failedAt ? `End of the agent's log in attempt ${log.attempt}, which failed ${ago(log.failedAt)} ago` : "End of the agent's log so far");
      if (log.reason && !failure?.startsWith(log.reason.replace(/…$/, ""))) make("div", next, log.reason);
      make("pre", next, log.text).key = log.text;
    }
  });
  for (const text of byId("logs").querySelectorAll("pre")) if (!known.has(text)) text.scrollTop = text.scrollHeight; // the last line says most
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

/** The element with which the panel was opened. @type {?HTMLElement} */
let panelOpener = null;

/** Shows a slot in the panel, which takes the focus. @type {(id: string, opener: HTMLElement) => void} */
function choose(id, opener) {
  chosen = id;
  panelOpener = opener;
  explain().then(() => {
    if (id !== chosen) return;
    byId("slot").focus({ preventScroll: true });
    byId("slot").scrollIntoView({ block: "nearest" });
  }).catch(lost);
}

function closePanel() {
  const hadFocus = hasFocus(byId("slot")) || document.activeElement === document.body;
  chosen = null;
  byId("slot").hidden = true;
  if (hadFocus) (panelOpener.isConnected ? panelOpener : byId("search")).focus();
  drawCells();
}

/** @type {() => Promise<void>} */
async function explain() {
  if (chosen === null) return;
  const id = chosen, [e, logs, panel] = await Promise.all(["slot.json", "log.json", "panel.json"].map(route => ask(route, { id })));
  if (id !== chosen) return;
  byId("slot").hidden = false;
  byId("slot-name").textContent = id;
  byId("slot-agent").hidden = !e.agent;
  redraw(byId("slot-agent"), next => next.append(e.agent || ""));
  byId("slot-state").textContent = [e.state, panel.condition, activityOf(e)].filter(Boolean).join(", ");
  showList(byId("slot-jobs"), e.jobs || [], (li, job) => {
    make("span", li, "job ", "soft");
    make("span", li, job, "job");
  });
  // A failure may have many lines of output, so it stands only once.
  redraw(byId("slot-text"), next => next.append(e.refused && logs.length ? "The slot is gone, but the log of its last failed boot is kept." : e.refused || e.briefSummary || e.summary));
  byId("details").hidden = Boolean(e.refused);
  showWaits(panel.waits || []);
  showFailure(e, panel.advice);
  showLogs(logs.refused ? [] : logs, e.failure);
  showFacts(byId("slot-facts"), [["agent", e.agent || panel.noAgent], ...factsOf(e.machine), ["image", e.image], ["stands in for", e.covers], [e.held ? "was to leave because" : "leaves because", e.briefReason || e.deleteReason || e.leaving],
    ["not ready for", e.notReadySince && ago(e.notReadySince)], ["last error", e.lastError !== e.failure && e.lastError]]);
  showFacts(byId("slot-details"), [["stage", e.stage], ["rule", e.sentence?.slice(e.summary.length + 2, -1)],
    ["attempt", e.attempt], ["waits for", e.waitingFor]]);
  showButtons(byId("slot-buttons"), panel.buttons);
  drawCells();
}

let typing = 0; // the timer of the next search
byId("search").value = new URLSearchParams(location.search).get("q") || "";
byId("search").oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(() => search().catch(lost), 200);
};
byId("search").onkeydown = e => {
  if (e.key === "Enter") search().then(first => { if (first?.node) choose(first.node, e.target); }).catch(lost);
};
byId("legend").onclick = e => {
  const state = e.target.closest("button")?.dataset.state;
  if (!state) return;
  byId("search").value = byId("search").value === state ? "" : state;
  search().catch(lost);
};
byId("close").onclick = closePanel;
document.addEventListener("keydown", e => {
  if (e.key !== "Escape" || chosen === null || byId("action").open) return;
  e.preventDefault(); // or it would also empty the search
  closePanel();
});
byId("groups").onclick = e => {
  const node = e.target.index !== undefined ? nameOf(e.target) : e.target.closest("[data-node]")?.dataset.node;
  if (node) choose(node, e.target.closest("button") || e.target);
};
byId("groups").onkeydown = e => {
  const cell = e.target;
  if (cell.index === undefined) return;
  const neighbor = { ArrowLeft: cell.previousSibling, ArrowRight: cell.nextSibling, Home: cell.parentNode.firstChild, End: cell.parentNode.lastChild }[e.key];
  if (neighbor) neighbor.focus();
  else if (e.key === "Enter" || e.key === " ") choose(nameOf(cell), cell);
  else return;
  e.preventDefault();
};
for (const list of ["attention", "events", "restored", "matches", "forgotten"]) byId(list).onclick = byId(list).onkeydown = e => {
  const li = e.target.closest("li[data-node]");
  if (li && !e.target.closest("button") && (e.type === "click" || e.key === "Enter")) choose(li.dataset.node, li);
};
