// Keeps the page up to date: fetches it again, and changes only what differs. So the focus, the
// folded services and the place of a screen reader stay.
"use strict";

const PERIOD = 2000; // milliseconds between two updates, at least
const LIMIT = 10000; // for an answer
const SHARE = 0.1; // of the daemon's time that one page may take

const keyOf = (node) => node.nodeName + (node.id || node.dataset?.key || "");

function update(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if (old.nodeName === "FORM") return;
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (value === old.getAttribute(name) || (name === "open" && old.chosen)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  const unused = [...old.childNodes];
  const children = [...fresh.childNodes].map((child) => {
    const index = unused.findIndex((one) => keyOf(one) === keyOf(child));
    if (index < 0) return child;
    const [kept] = unused.splice(index, 1);
    update(kept, child);
    return kept;
  });
  for (const node of unused) node.remove();
  children.forEach((child, index) => {
    if (old.childNodes[index] !== child) old.insertBefore(child, old.childNodes[index] ?? null);
  });
}

// Old values would look like present ones, so they go.
function forget() {
  const verdict = document.getElementById("verdict");
  verdict.className = "bad";
  verdict.textContent = "No answer. The state of this director is unknown.";
  document.title = verdict.textContent;
  while (verdict.nextSibling) verdict.nextSibling.remove();
}

let timer;
let asked = 0;

async function look() {
  const number = ++asked;
  const began = performance.now();
  let page = null;
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(LIMIT) });
    page = new DOMParser().parseFromString(await answer.text(), "text/html");
  } catch {
    // shown below
  }
  if (number !== asked) return;
  const main = page?.querySelector("main");
  if (main) {
    update(document.querySelector("main"), main);
    document.title = page.title;
  } else {
    forget();
  }
  lookIn(main ? Math.max(PERIOD, (performance.now() - began) / SHARE) : PERIOD);
}

function lookIn(delay) {
  clearTimeout(timer);
  timer = setTimeout(look, delay);
}

document.addEventListener("input", ({ target }) => {
  history.replaceState(null, "", `?${new URLSearchParams(new FormData(target.form))}`);
  lookIn(200);
});
document.addEventListener("click", ({ target }) => {
  const summary = target.closest("summary");
  if (summary) summary.parentNode.chosen = true;
});
// Browsers slow the timers of hidden pages down.
document.addEventListener("visibilitychange", () => lookIn(0));
lookIn(PERIOD);
