// The dashboard's optional JavaScript: it refreshes the page automatically and adds keyboard shortcuts.
(() => {
  const root = document.documentElement;
  const one = (selector, within = document) => within.querySelector(selector);
  let tag = "";
  let goes = false;
  root.classList.add("scripted");

  // A refresh keeps what the user has expanded, typed or selected. Hidden inputs are updated from the server.
  const callbacks = {
    beforeAttributeUpdated: (name) => name !== "open",
    beforeNodeMorphed: (node) => !node.matches?.("input:not([type=hidden]), select"),
  };
  const isWanted = () => !document.hidden && !root.classList.contains("paused") && !getSelection().toString();

  function goStale(why) {
    tag = "";
    document.body.classList.add("stale");
    one("#trouble").textContent = why;
  }

  async function refresh() {
    const ask = (redirect) => fetch(location.href, { redirect, headers: { "If-None-Match": tag }, signal: AbortSignal.timeout(30000) });
    let answer = await ask("manual");
    // A redirect may renew the login and lead back here. Following one to another site fails like an outage does.
    const isRedirected = answer.type === "opaqueredirect";
    if (isRedirected) answer = await ask("follow").catch(() => null);
    if (answer?.status === 304) return;
    const page = new DOMParser().parseFromString((await answer?.text()) ?? "", "text/html");
    if (!one("#trouble", page) && (isRedirected || answer.ok || answer.status === 401)) {
      return goStale("Your login has expired. Sign in again by reloading this page.");
    }
    if (!answer.ok || !one("#trouble", page)) {
      const why = one("#failure", page)?.textContent || one("#trouble", page)?.textContent;
      return goStale(why || `The server responded with status ${answer.status}: reload this page.`);
    }
    if (!isWanted()) return;
    tag = answer.headers.get("ETag") ?? "";
    document.body.className = page.body.className;
    for (const part of [".side", "main"]) Idiomorph.morph(one(part), one(part, page), { callbacks });
  }

  async function tick() {
    if (isWanted()) await refresh().catch(() => goStale("The server is not responding. This page shows the last data that it sent."));
    setTimeout(tick, 5000);
  }
  if (one("#pause")) setTimeout(tick, 5000);

  function step(by) {
    const rows = [...document.querySelectorAll(".needs li, tbody tr, .group")]
      .map((row) => one("summary, a", row))
      .filter((link) => link?.checkVisibility());
    rows[Math.max(0, rows.indexOf(document.activeElement) + by)]?.focus();
  }

  const keys = {
    "/": () => one("#find").focus(),
    "?": () => one("#keys").togglePopover(),
    g: () => (goes = true),
    j: () => step(1),
    k: () => step(-1),
    p: () => root.classList.toggle("paused"),
  };
  addEventListener("click", (event) => event.target.closest("#pause") && keys.p());
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select")) return;
    const page = goes && one(`.nav [data-key="${CSS.escape(event.key)}"]`);
    goes = false;
    if (!page && !keys[event.key]) return;
    event.preventDefault();
    if (page) page.click();
    else keys[event.key]();
  });
})();
