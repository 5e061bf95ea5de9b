// This file updates the page in place, so that the focus and a selected text outlast each refresh.

/**
 * Gives parent the children that build makes. A child that is there already stays, and only what differs in it is changed. Set the
 * property key of the children that may change their places. Handlers are not copied, so put them on an ancestor.
 * @type {(parent: HTMLElement, build: (next: DocumentFragment) => void) => void}
 */
function redraw(parent, build) {
  const next = document.createDocumentFragment();
  build(next);
  takeChildren(parent, next);
}

const keyOf = node => `${node.nodeName} ${node.key ?? ""}`;
const hasFocus = node => node.contains(document.activeElement);

/** @type {(parent: Node, model: Node) => void} */
function takeChildren(parent, model) {
  const spare = Map.groupBy(parent.childNodes, keyOf);
  const children = [...model.childNodes].map(child => {
    const old = spare.get(keyOf(child))?.shift();
    if (old && !old.isEqualNode(child)) assimilate(old, child);
    return old ?? child;
  });
  [...spare.values()].flat().forEach(drop);
  let place = parent.firstChild;
  for (const child of children) {
    if (child === place || hasFocus(child)) place = child.nextSibling; // a move would lose the focus, so the others move around it
    else parent.insertBefore(child, place);
  }
}

/** @type {(node: Node, model: Node) => void} */
function assimilate(node, model) {
  if (node instanceof Text) {
    node.data = model.data;
    return;
  }
  for (const name of node.getAttributeNames()) if (!model.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of model.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  takeChildren(node, model);
}

/** Removes a node. If it has the focus, the section around it takes that, so that Tab goes on from there. @type {(node: Node) => void} */
function drop(node) {
  if (hasFocus(node)) {
    const section = node.parentElement.closest("section, header, dialog");
    section.tabIndex = -1;
    section.focus({ preventScroll: true });
  }
  node.remove();
}
