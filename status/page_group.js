// This file shows what a group is for, whom it needs, how it is doing as a whole, and who its members are.

/**
 * @typedef {{node: string, address?: string, zone?: string, image?: string, leaving?: string, condition?: string, phase?: string}} Member
 * @typedef {{state: string, reason: string, message: string, since: string, remedies?: {text: string}[]}} Condition
 * @typedef {{state: string, up: number, size: number, least: number}} Majority
 * @typedef {{state: string, count: number, began?: string, done: number, failures?: number, excused?: number, canceled?: boolean, failure?: string, ended?: boolean, idleUntil?: string}} Task
 * @typedef {{wanted: string, have: number, of: number, pending?: boolean, failed?: boolean, deployedAt?: string, runs?: Record<string, string>}} Program
 * @typedef {{reason: string, until: string, awaitsNeed?: boolean}} Rest
 * @typedef {{membership?: string, sidecar?: boolean, needs?: string[], neededBy?: string[], waitsFor?: string,
 *   majority?: Majority, rest?: Rest, task?: Task, program?: Program, members?: Member[], condition?: Condition}} Outline
 * @typedef {{tone: "good" | "busy" | "warning" | "bad", headline: string, detail: string}} Verdict
 */

/** @type {(group: string) => Outline} */
const outlineOf = group => ({ ...entryOf(data.groups, group), condition: entryOf(data.conditions, group) });
/** Its keeper sets the count of such a group, so a resize would have no effect. @type {(o: Outline) => boolean} */
const sizesItself = o => Boolean(o.membership === "gang" || o.task || o.sidecar);
/** @type {(n: number, noun: string) => string} */
const several = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** Puts each group after the groups that it needs, which is the order in which they start. @type {(names: string[]) => string[]} */
function inOrderOfNeeds(names) {
  const left = new Set(names), ordered = [];
  const add = name => {
    if (!left.delete(name)) return;
    (outlineOf(name).needs || []).forEach(add);
    ordered.push(name);
  };
  names.forEach(add);
  return ordered;
}

/** @type {(m: Majority) => Verdict} */
function judgeMajority({ state, up, size, least }) {
  const detail = `${up} of ${several(size, "member")} ${up === 1 || size === 1 ? "is" : "are"} up, and it needs ${least}.`;
  if (state === "founding") return { tone: "busy", headline: "Starting", detail };
  if (state === "lost") return { tone: "bad", headline: "No majority", detail };
  if (state === "doubtful") return { tone: "warning", headline: "May have no majority", detail };
  return { tone: up < size ? "warning" : "good", headline: "Has its majority", detail: `${detail} It can lose ${up > least ? up - least : "none"}.` };
}

/** @type {(t: Task) => Verdict} */
function judgeTask(t) {
  let machines = t.ended ? "Its machines are gone." : "Its machines are still billed.";
  if (t.idleUntil) machines = `Its machines stay billed for the next run until ${clock.format(Date.parse(t.idleUntil))}.`;
  const began = t.began ? ` It began ${ago(t.began)} ago.` : "";
  const why = t.failure ? t.failure.replace(/[.\s]*$/, ". ") : "";
  if (t.canceled) return { tone: "good", headline: "Canceled", detail: "a person has ended it. " + machines + began };
  if (t.state === "failed") return { tone: "bad", headline: "Failed", detail: why + machines + began };
  if (t.state === "succeeded") return { tone: "good", headline: "Succeeded", detail: "its work is done. " + machines + began };
  let detail = `${count(t.done)} of ${several(t.count, "command")} ${t.done === 1 || t.count === 1 ? "is" : "are"} done`;
  if (t.failures) detail += `, after ${several(t.failures, "failure")}`;
  if (t.excused) detail += `; ${count(t.excused)} of its tries ended early and did not count`;
  detail += "." + began + (why && " It will fail: " + why);
  return { tone: why ? "warning" : "busy", headline: t.state === "running" ? "Running" : "Waiting to run", detail };
}

/** @type {(r: Rest) => Verdict} */
function judgeRest({ reason, until, awaitsNeed }) {
  const end = Date.parse(until), ends = [];
  if (end > now() || !awaitsNeed) ends.push(`${clock.format(end)} (in ${span(end - now())})`);
  if (awaitsNeed) ends.push("the groups that it needs are up");
  return { tone: "warning", headline: "Resting", detail: `it rents nothing until ${ends.join(", and until ")}, because ${reason}.` };
}

/** Names the machines that run another program than the wanted one. @type {(p: Program) => Verdict} */
function judgeProgram({ wanted, have, of, pending, failed, deployedAt, runs }) {
  const others = Object.entries(runs || {}).filter(([, release]) => release !== wanted);
  const detail = `${wanted} is on ${count(have)} of ${several(of, "machine")}.` +
    others.map(([node, release]) => ` ${node} still has ${release === "boot" ? "the command of its boot" : release}.`).join("") +
    (deployedAt ? ` It was deployed at ${clock.format(Date.parse(deployedAt))}.` : "");
  if (failed) return { tone: "bad", headline: "Program has failed", detail };
  return pending ? { tone: "busy", headline: "Program is changing", detail } : { tone: "good", headline: "Program", detail };
}

/** What blocks a group is in the list of what needs attention. @type {(c: Condition) => Verdict} */
function judgeCondition({ state, reason, message, since, remedies }) {
  const detail = `since ${clock.format(Date.parse(since))} (${reason}). To do: ${remedies.map(r => r.text).join("; or else ")}.`;
  return state === "blocked" ? { tone: "bad", headline: "Blocked", detail } : { tone: "warning", headline: "Stalled", detail: `${detail}\n${message}` };
}

/** @type {(o: Outline, desired: number) => Verdict[]} */
function verdictsOf(o, desired) {
  return [
    o.majority && judgeMajority(o.majority),
    o.rest ? judgeRest(o.rest) : o.task && judgeTask(o.task),
    o.program?.of && judgeProgram(o.program),
    o.waitsFor && { tone: "warning", headline: "Lacks " + o.waitsFor, detail: "that group has no member up, so no command can start here." },
    o.sidecar && !desired && { tone: "good", headline: "Idle", detail: "it has machines only while a group that needs it has some." },
    o.condition?.remedies && judgeCondition(o.condition),
  ].filter(Boolean);
}

/** A group that has lost its majority is of no use, even if a member is up. @type {(user: Outline, group: string) => string | false} */
const troubleOfNeed = (user, group) => outlineOf(group).majority?.state === "lost" ? "no majority" : user.waitsFor === group && "not up";

/** @type {(parts: {kind: HTMLElement, needs: HTMLElement, verdicts: HTMLElement}, o: Outline, desired: number) => void} */
function showOutline(parts, o, desired) {
  parts.kind.textContent = [o.membership, o.task && "task", o.sidecar && "sidecar"].filter(Boolean).join(", ");
  parts.kind.hidden = !parts.kind.textContent;
  parts.needs.hidden = !o.needs && !o.neededBy;
  redraw(parts.needs, next => {
    const list = (label, names, troubleOf) => names?.forEach((name, i) => {
      make("span", next, i ? ", " : (next.hasChildNodes() ? " · " : "") + label, "soft");
      make("b", next, name);
      if (troubleOf?.(o, name)) make("span", next, ` (${troubleOf(o, name)})`, "trouble");
    });
    list("needs ", o.needs, troubleOfNeed);
    list("needed by ", o.neededBy);
  });
  redraw(parts.verdicts, next => {
    for (const { tone, headline, detail } of verdictsOf(o, desired)) {
      const line = make("p", next, undefined, "verdict");
      line.dataset.tone = tone;
      make("b", line, headline + ": ");
      line.append(detail);
    }
  });
}

/** @type {(button: HTMLElement, group: string, halted: unknown) => void} */
function offerRetry(button, group, halted) {
  const { task, rest, majority, members } = outlineOf(group), hasFailed = task?.state === "failed" && task.ended;
  const getsNoTurn = majority?.size <= 2 && members?.some(m => ["retired", "replaced"].includes(m.leaving));
  button.textContent = hasFailed ? "Retry the task" : rest ? "Retry now" : getsNoTurn ? "Take the drain back" : "Retry the rollout";
  offer(button, "retry", group, hasFailed || rest || halted || getsNoTurn);
}

/** Returns the cell of a new row, which is a button so that the keyboard reaches it. @type {(table: HTMLElement) => HTMLElement} */
function makeMember(table) {
  const row = make("button", table, undefined, "member"), cell = make("i", row);
  row.dataset.group = table.dataset.group;
  cell.columns = { name: make("b", row), address: make("span", row, undefined, "name"), state: make("span", row), more: make("span", row, undefined, "soft") };
  return cell;
}

/** The conditions of members, in words. */
const conditions = { off: "off", silent: "does not report", failing: "fails its health check", exited: "its command has exited",
  waiting: "waits to start", running: "running", done: "done" };

/** @type {(slot: {group?: string, node?: string}) => string | undefined} */
const conditionOf = slot => conditions[data && outlineOf(slot.group).members?.find(m => m.node === slot.node)?.condition];

/** "off" says more than "suspected", and "running" more than "ready". @type {(cell: Entry, m: Member, o: Outline) => string} */
function aboutMember(cell, m, o) {
  const condition = m.phase || (m.condition === "waiting" && o.waitsFor ? "waits for " + o.waitsFor : conditions[m.condition]);
  const isReplaced = condition && ["ready", "suspected", "booting"].includes(cell.state);
  const hasAccident = ["lost", "failed", "unhealthy"].includes(m.leaving) && ["draining", "destroying"].includes(cell.state);
  return [!isReplaced && cell.state + (hasAccident ? ` (${m.leaving})` : ""), condition, activityOf(cell)].filter(Boolean).join(", ");
}

/** Fills the rows of a small group. An image is named only if the members differ in it. @type {(cells: HTMLElement[], o: Outline) => void} */
function showMembers(cells, o) {
  const hasOneImage = new Set(o.members.map(m => m.image).filter(Boolean)).size <= 1;
  cells.forEach((cell, i) => {
    const m = o.members[i];
    const texts = { name: m.node, address: m.address || "", state: aboutMember(cell, m, o), more: [!hasOneImage && m.image, m.zone].filter(Boolean).join(" · ") };
    for (const [column, text] of Object.entries(texts)) redraw(cell.columns[column], next => next.append(text));
    cell.columns.state.className = m.condition === "off" || ["suspected", "failed"].includes(cell.state) ? "trouble" : "";
    cell.isOff = m.condition === "off";
    cell.parentNode.dataset.node = m.node;
  });
}
