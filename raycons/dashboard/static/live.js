// Fetches the page again every second, and changes only the nodes that differ. So scroll position,
// focus, selection, open details and typed text stay. Forms that POST are sent from here, too.
"use strict";

const EVERY_MS = 1000;
const PATIENCE_MS = 10000;
const SETTLE_MS = 700; // longer than a double click, and than a person's reaction
let pointer = null;
let latest = 0; // an answer that a later request has overtaken is dropped

function isSelected(node) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(node, true);
}

// A node with an id is never reused for another, so no button changes its meaning under a finger.
function matches(old, fresh) {
  return old.nodeName === fresh.nodeName && (old.id ?? "") === (fresh.id ?? "");
}

function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType === Node.TEXT_NODE) {
    if (!isSelected(old)) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const ids = new Set([...fresh.children].map((child) => child.id));
  for (const child of [...old.children]) if (child.id && !ids.has(child.id)) child.remove();
  let next = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    let same = next;
    while (child.id && same && !matches(same, child)) same = same.nextSibling;
    if (!same || !matches(same, child)) {
      old.insertBefore(child, next);
      continue;
    }
    while (next !== same) next = removed(next);
    next = same.nextSibling;
    update(same, child);
  }
  while (next) next = removed(next);
}

function removed(node) {
  const next = node.nextSibling;
  node.remove();
  return next;
}

function controlUnderPointer() {
  return [...document.querySelectorAll("main button, main .confirm summary")].find((each) => {
    const { left, right, top, bottom } = each.getBoundingClientRect();
    return pointer && left <= pointer.x && pointer.x <= right && top <= pointer.y && pointer.y <= bottom;
  });
}

// A button that an update puts under the pointer ignores the click that was meant for the last one.
function updatePage(live) {
  const before = controlUnderPointer();
  update(document.getElementById("live"), live);
  const now = controlUnderPointer();
  if (now !== before) now?.animate({ pointerEvents: ["none", "none"], opacity: [0.4, 1] }, SETTLE_MS);
}

async function refresh() {
  const number = ++latest;
  let fresh = null;
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(PATIENCE_MS) });
    fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
  } catch {
    // The banner says that the dashboard does not answer.
  }
  if (number !== latest) return;
  const live = fresh?.getElementById("live");
  document.getElementById("offline").hidden = Boolean(live);
  if (live) {
    updatePage(live);
    document.title = fresh.title;
  }
}

async function poll() {
  const began = performance.now();
  try {
    if (!document.hidden) await refresh();
  } finally {
    setTimeout(poll, Math.max(100, began + EVERY_MS - performance.now()));
  }
}

let toastTimer;
function toast(text, isBad) {
  const box = document.getElementById("toast");
  box.textContent = text;
  box.className = isBad ? "bad" : "";
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (box.textContent = ""), isBad ? 15000 : 5000);
}

for (const type of ["pointermove", "pointerdown"]) {
  document.addEventListener(type, (event) => (pointer = { x: event.clientX, y: event.clientY }));
}

document.addEventListener("click", (event) => {
  if (event.detail > 1 && event.target.closest("button, .confirm summary")) event.preventDefault();
});

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  event.preventDefault();
  form.closest("details.confirm")?.removeAttribute("open");
  toast("Working…", false);
  try {
    const answer = await fetch(form.action, { method: "POST" });
    toast((await answer.json()).message, !answer.ok);
    if (answer.ok && form.dataset.then) location.assign(form.dataset.then);
  } catch {
    toast("The dashboard did not answer, so the change may or may not have happened.", true);
  }
  refresh();
});

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") document.querySelector("details.confirm[open]")?.removeAttribute("open");
});

setTimeout(poll, EVERY_MS);
