// This file shows what an action would destroy, and sends it once it is confirmed.

/** The action of the open dialog. @type {?{action: string, id: string, count?: string, confirm?: string}} */
let proposed = null;

/**
 * Shows a button if the service allows its action and that applies. size is for "resize".
 * @type {(button: HTMLElement, action: string, id: string, applies: unknown, size?: number) => void}
 */
function offer(button, action, id, applies, size) {
  button.hidden = !applies || !data.allowed.includes(action);
  button.dataset.action = action;
  button.onclick = () => {
    byId("action-name").textContent = button.textContent + (id && ": " + id);
    byId("confirm").textContent = button.textContent;
    byId("size-row").hidden = size === undefined;
    byId("size").value = size ?? "";
    byId("action").showModal();
    preview({ action, id });
  };
}

/** @type {(what: {action: string, id: string}, refused?: string) => Promise<void>} */
async function preview({ action, id }, refused = "") {
  const mine = proposed = { action, id, count: byId("size").value };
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
  byId("destroys").textContent = `This destroys ${p.destroys ? count(p.destroys) : "no"} machine${p.destroys > 1 ? "s" : ""}.`;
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
