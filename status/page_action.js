// This file draws the buttons, shows what an action would destroy, and sends it once it is confirmed.

/** @typedef {{label: string, route: string, id?: string, size?: number, force?: boolean}} Button */

/** The action of the open dialog. @type {?{action: string, id: string, count?: string, force?: string, confirm?: string}} */
let proposed = null;

/** @type {(parent: HTMLElement, buttons?: Button[]) => void} */
function showButtons(parent, buttons = []) {
  redraw(parent, next => buttons.forEach(button => makeButton(next, button)));
}

/** @type {(parent: Node, button: Button) => void} */
function makeButton(parent, { label, route, id = "", size, force }) {
  const button = make("button", parent, label);
  button.key = button.dataset.action = route;
  button.dataset.id = id;
  if (size !== undefined) button.dataset.size = size;
  if (force) button.dataset.force = "";
}

/**
 * The button for each action of a remedy. A person takes the other actions elsewhere. target is the field of the line that names the
 * slot or the group.
 * @type {Record<string, Button & {target?: "node" | "group"}>}
 */
const remedyButtons = {
  EndPause: { label: "Resume", route: "resume" },
  Retry: { label: "Retry", route: "retry", target: "group" },
  Drain: { label: "Retire", route: "retire", target: "node" },
  DrainPresumed: { label: "Retire", route: "retire", target: "node" },
  EndInspection: { label: "Retire", route: "retire", target: "node" },
  EndDrain: { label: "End the drain", route: "end-drain", target: "node" },
  GiveUp: { label: "Give up", route: "end-drain", target: "node", force: true },
};

/** @type {(li: HTMLElement, line: {urgency: number, group?: string, node?: string, remedies?: {action: string, text: string, erases?: boolean}[]}) => void} */
function showRemedies(li, line) {
  for (const [i, { action, text, erases }] of (line.remedies || []).entries()) {
    const row = make("div", li, undefined, "remedy"), button = entryOf(remedyButtons, action), id = line[button?.target];
    row.key = action;
    make("span", row, (erases ? "As a last resort: " : i ? "Or else: " : line.urgency ? "To do: " : "If need be: ") + text);
    const isAllowed = button && data.allowed.includes(button.route) && (!button.force || data.allowed.includes("retire"));
    if (isAllowed && (id || !button.target)) makeButton(row, { ...button, id });
  }
}

document.addEventListener("click", ({ target: button }) => {
  const { action, id, size, force } = button.dataset;
  if (!action) return;
  byId("action-name").textContent = button.textContent + (id && ": " + id);
  byId("confirm").textContent = button.textContent;
  byId("size-row").hidden = size === undefined;
  byId("size").value = size ?? "";
  byId("action").showModal();
  preview({ action, id, force });
});

/** @type {(what: {action: string, id: string, force?: string}, refused?: string) => Promise<void>} */
async function preview({ action, id, force }, refused = "") {
  const mine = proposed = { action, id, count: byId("size").value };
  if (force !== undefined) mine.force = force;
  byId("confirm").disabled = byId("preview").hidden = true;
  byId("refused").textContent = refused;
  const p = await ask("preview.json", mine).catch(e => ({ refused: "No preview: " + e.message }));
  if (mine !== proposed) return;
  if (p.refused) {
    byId("refused").textContent = refused || p.refused;
    return;
  }
  mine.confirm = p.confirm;
  byId("action-text").textContent = p.text;
  byId("warning").textContent = p.warning || "";
  byId("destroys").textContent = `${p.hasStep ? "Apart from that, this" : "This"} destroys ${p.destroys ? count(p.destroys) : "no"} machine${p.destroys > 1 ? "s" : ""}.`;
  byId("action").dataset.destroys = p.destroys > 0;
  byId("ends").textContent = aboutDoomedJobs(p);
  byId("action").dataset.ends = Boolean(p.endsJobs);
  showEntries(byId("doomed"), p.entries, p.destroys);
  byId("confirm").disabled = byId("preview").hidden = false;
}

/** @type {(p: {jobs?: number, endsJobs?: boolean, jobsUnknown?: boolean}) => string} */
function aboutDoomedJobs({ jobs, endsJobs, jobsUnknown }) {
  const unknown = jobsUnknown ? "Jobs may run there that are not listed." : "";
  if (!jobs) return unknown;
  const number = `${count(jobs)} job${jobs > 1 ? "s" : ""}`;
  return `${endsJobs ? `It ends ${number}.` : `It waits for ${number}.`} ${unknown}`.trim();
}

byId("size").oninput = () => preview(proposed);
byId("cancel").onclick = () => byId("action").close();
byId("confirm").onclick = async click => {
  if (click.detail > 1) return; // a double click on the button below the dialog
  const mine = proposed, { action, ...args } = mine;
  byId("confirm").disabled = true;
  const { refused } = await ask(action, args, "POST").catch(e => ({ refused: "No answer, so the action may still take effect: " + e.message }));
  if (mine !== proposed) return;
  if (!refused) return byId("action").close();
  byId("action").showModal(); // it may have been closed meanwhile
  preview(mine, refused);
};
