// This file shows what a group is for, whom it needs, how it is doing as a whole, and who its members are.

/**
 * @typedef {{node: string, address?: string, zone?: string, image?: string, condition?: string, text: string, isDown?: boolean}} Member
 * @typedef {{text?: string, at?: string, since?: string, until?: string}} Phrase
 * @typedef {{tone: "plain" | "good" | "busy" | "warning" | "bad", headline: string, detail: Phrase[]}} Verdict
 * @typedef {{title?: string, membership?: string, sidecar?: boolean, task?: Object, needs?: string[], neededBy?: string[], troubles?: Record<string, string>,
 *   verdicts?: Verdict[], buttons?: Button[], members?: Member[], lingering?: number, offline?: string}} Outline
 */

/** @type {(group: string) => Outline} */
const outlineOf = group => entryOf(data.groups, group) || {};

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

/** @type {(p: Phrase) => string} */
function textOf({ text, at, since, until }) {
  if (at) return clock.format(Date.parse(at));
  if (since) return ago(since);
  return until ? span(Date.parse(until) - now()) : text;
}

/** @type {(parts: {kind: HTMLElement, needs: HTMLElement, verdicts: HTMLElement}, o: Outline) => void} */
function showOutline(parts, o) {
  parts.kind.textContent = [o.membership, o.task && "task", o.sidecar && "sidecar"].filter(Boolean).join(", ");
  parts.kind.hidden = !parts.kind.textContent;
  parts.needs.hidden = !o.needs && !o.neededBy;
  redraw(parts.needs, next => {
    const list = (label, names, troubles) => names?.forEach((name, i) => {
      make("span", next, i ? ", " : (next.hasChildNodes() ? " · " : "") + label, "soft");
      make("b", next, name);
      if (entryOf(troubles, name)) make("span", next, ` (${troubles[name]})`, "trouble");
    });
    list("needs ", o.needs, o.troubles);
    list("needed by ", o.neededBy);
  });
  redraw(parts.verdicts, next => {
    for (const { tone, headline, detail } of o.verdicts || []) {
      const line = make("p", next, undefined, "verdict");
      line.dataset.tone = tone;
      make("b", line, headline + ": ");
      line.append(...detail.map(textOf)); // one node for each, so that a path stays selected while an age grows
    }
  });
}

/** Returns the cell of a new row, which is a button so that the keyboard reaches it. @type {(table: HTMLElement) => HTMLElement} */
function makeMember(table) {
  const row = make("button", table, undefined, "member"), cell = make("i", row);
  row.dataset.group = table.dataset.group;
  cell.columns = { name: make("b", row), address: make("span", row, undefined, "name"), state: make("span", row), more: make("span", row, undefined, "soft") };
  return cell;
}

/** Fills the rows of a small group. An image is named only if the members differ in it. @type {(cells: HTMLElement[], o: Outline) => void} */
function showMembers(cells, o) {
  const hasOneImage = new Set(o.members.map(m => m.image).filter(Boolean)).size <= 1;
  cells.forEach((cell, i) => {
    const m = o.members[i];
    const texts = { name: m.node, address: m.address || "", state: [m.text, activityOf(cell)].filter(Boolean).join(", "),
      more: [!hasOneImage && m.image, m.zone].filter(Boolean).join(" · ") };
    for (const [column, text] of Object.entries(texts)) redraw(cell.columns[column], next => next.append(text));
    cell.columns.state.className = m.isDown ? "trouble" : "";
    cell.isOff = m.condition === "off";
    cell.parentNode.dataset.node = m.node;
  });
}
