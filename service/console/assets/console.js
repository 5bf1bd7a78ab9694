// Keeps the console's pages live, submits their forms, and adds keyboard shortcuts. The pages also work without it.
"use strict";

const POLL_MS = 1000;
const TIMEOUT_MS = 8000;
const RATE_SAMPLES = 60;
const UNREACHABLE = "Cannot reach this node. The page shows the last state that it received, and keeps retrying.";

const $ = (selector, root = document) => root.querySelector(selector);
const $$ = (selector, root = document) => [...root.querySelectorAll(selector)];

// This runs before the first paint. Storage throws where the user has blocked it.
try {
  document.documentElement.dataset.theme = localStorage.getItem("holdfast-theme") ?? "";
} catch {}

function toggleTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("holdfast-theme", root.dataset.theme);
}

// Live updates

const keyOf = (node) => `${node.nodeName} ${node.getAttribute?.("id") ?? node.dataset?.key ?? ""}`;

/** Makes `old` equal to `fresh` with few changes, so that focus, selection, scroll positions and typed text stay. */
function morph(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    const selection = getSelection();
    const isSelected = !selection.isCollapsed && selection.containsNode(old, true);
    if (old.nodeValue !== fresh.nodeValue && !isSelected) old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old.hasAttribute("data-static")) return;
  const significant = (parent) => [...parent.childNodes].filter((node) => !isLayout(node));
  const children = significant(fresh);
  const unused = Map.groupBy(significant(old), keyOf);
  const matches = children.map((child) => unused.get(keyOf(child))?.shift());
  // Removed first, so that no remaining node has to move, which would take its focus.
  for (const node of [...unused.values()].flat()) node.remove();
  let next = old.firstChild;
  children.forEach((child, at) => {
    const node = matches[at] ?? child;
    if (node !== child) morph(node, child);
    while (next && isLayout(next)) next = next.nextSibling;
    if (node === next) next = next.nextSibling;
    else old.insertBefore(node, next);
  });
}

/** Returns whether a node is only the indentation of a template. */
const isLayout = (node) =>
  node.nodeType === Node.TEXT_NODE && /^\s*\n\s*$/.test(node.nodeValue) && !node.parentNode.closest("pre, textarea");

/** Requests a page. The result has its main element, or else the reason why there is none. */
async function load(url, options) {
  const response = await fetch(url, { ...options, headers: { "X-Requested-With": "fetch" } });
  const text = await response.text();
  const type = response.headers.get("Content-Type") ?? "";
  const main = type.startsWith("text/html") ? $("#main", new DOMParser().parseFromString(text, "text/html")) : null;
  const problem = type.startsWith("application/problem+json") ? JSON.parse(text).detail : `HTTP status ${response.status}`;
  return { response, main, error: main ? main.dataset.error : problem };
}

async function refresh() {
  const began = performance.now();
  try {
    const { response, main, error } = await load(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.status === 401) return location.reload();
    if (main && response.status < 500) {
      morph($("#main"), main);
      document.title = main.ownerDocument.title;
      decorate();
    } else {
      $("#banner").textContent = `Retrying: ${error}`;
    }
  } catch {
    $("#banner").textContent = UNREACHABLE;
  }
  // A slow node is asked less often.
  schedule(Math.min(Math.max(POLL_MS, 4 * (performance.now() - began)), 3 * POLL_MS));
}

function schedule(ms) {
  setTimeout(() => {
    if (!$("#main").hasAttribute("data-live")) return;
    if (document.hidden) document.addEventListener("visibilitychange", refresh, { once: true });
    else refresh();
  }, ms);
}

const series = new WeakMap();

/** Adds a sample to the chart of a counter. Each node counts from its own start, so samples are compared per node. */
function plot(tile) {
  if (!series.has(tile)) series.set(tile, { last: new Map(), rates: [] });
  const { last, rates } = series.get(tile);
  const sample = { count: Number(tile.dataset.counter), ms: performance.now() };
  const before = last.get(tile.dataset.node);
  last.set(tile.dataset.node, sample);
  if (!before || sample.count < before.count) return;
  const rate = ((sample.count - before.count) * 1000) / (sample.ms - before.ms);
  if (rates.push(rate) > RATE_SAMPLES) rates.shift();
  const values = rates.length > 1 ? rates : [rate, rate];
  const top = Math.max(...values, 1) * 1.1;
  const points = values.map((value, at) => `${(100 * at) / (values.length - 1)},${29 - (28 * value) / top}`).join(" ");
  $("polyline", tile).setAttribute("points", points);
  $("polygon", tile).setAttribute("points", `0,30 ${points} 100,30`);
  $("b", tile).textContent = rate.toLocaleString("en", { maximumFractionDigits: rate < 10 ? 1 : 0 });
}

function decorate() {
  $$("[data-counter]").forEach(plot);
  const endpoint = $("#endpoint");
  if (endpoint?.textContent === "URL") endpoint.textContent = new URL("..", location).href.slice(0, -1);
}

// Forms

/** Selects the line of a mistake, and scrolls to it. */
function selectLine(area) {
  if (!area) return;
  const lines = area.value.split("\n");
  const at = Math.min(Number(area.dataset.line), lines.length) - 1;
  const start = lines.slice(0, at).reduce((sum, line) => sum + line.length + 1, 0);
  area.setSelectionRange(start, start + lines[at].length);
  area.scrollTop = (area.scrollHeight * at) / lines.length - area.clientHeight / 2;
  $("#mistake").scrollIntoView({ block: "nearest" });
}

/** Submits a form without leaving the page, so that a failure loses nothing that was typed. */
async function submit(event) {
  const form = event.target;
  const alert = $("[role=alert]", form);
  if (form.method !== "post" || !alert) return;
  event.preventDefault();
  const question = event.submitter?.dataset.confirm;
  if (form.ariaBusy || (question && !confirm(question))) return;
  form.ariaBusy = "true";
  alert.textContent = "";
  try {
    const body = new URLSearchParams(new FormData(form, event.submitter));
    const { response, main, error } = await load(form.action, { method: "POST", body });
    if (response.redirected) {
      delete form.dataset.unsaved;
      return location.replace(response.url);
    }
    if (error === undefined) {
      $("#screen").replaceWith($("#screen", main));
      $("#screen [autofocus]")?.focus();
      selectLine($("textarea[data-line]"));
    } else {
      alert.textContent = error;
    }
  } catch {
    alert.textContent = "Cannot reach this node. The request may or may not have been applied.";
  }
  form.ariaBusy = null;
  alert.scrollIntoView({ block: "nearest" });
}

// Keyboard

const SECTIONS = { o: "overview", l: "locks", k: "config", r: "releases", s: "sessions", c: "cluster" };
let previousKey = "";

function moveFocus(step) {
  const rows = $$("tbody th a, .events .client > a, .queue a");
  rows[Math.min(Math.max(rows.indexOf(document.activeElement) + step, 0), rows.length - 1)]?.focus();
}

function shortcut(event) {
  const { key, target } = event;
  if (key === "Enter" && (event.ctrlKey || event.metaKey)) return $("#editor .primary")?.click();
  if (key === "Escape") {
    $("details[open]")?.removeAttribute("open");
    if (target.type === "search") target.blur();
  }
  if (event.ctrlKey || event.metaKey || event.altKey || target.matches("input, textarea")) return;
  const actions = {
    "/": () => $("input[type=search]")?.select(),
    "?": () => $("#shortcuts").togglePopover(),
    e: () => $("#edit")?.click(),
    j: () => moveFocus(1),
    k: () => moveFocus(-1),
  };
  const action = previousKey === "g" && key in SECTIONS ? () => $(`#go-${SECTIONS[key]}`)?.click() : actions[key];
  previousKey = key;
  if (action) {
    event.preventDefault();
    action();
  }
}

document.addEventListener("keydown", shortcut);
document.addEventListener("submit", submit);
document.addEventListener("input", ({ target }) => target.closest("#editor")?.toggleAttribute("data-unsaved", true));
document.addEventListener("click", ({ target }) => {
  if (target.closest("#theme")) toggleTheme();
  if (target.closest("[data-discards]")) delete $("#editor").dataset.unsaved;
  if (!target.closest("details")) $("details[open]")?.removeAttribute("open");
});
addEventListener("beforeunload", (event) => {
  if ($("[data-unsaved]")) event.preventDefault();
});
document.addEventListener("DOMContentLoaded", () => {
  decorate();
  schedule(POLL_MS);
});
