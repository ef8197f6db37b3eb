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
  const isWanted = () => one("#pause") && !root.classList.contains("paused") && !getSelection().toString();
  const newLink = one("[data-sign-in-link]") ? " After a restart of the dashboard, open the new sign-in link that it printed." : "";

  // Says why the page is stale, or that it is not.
  function report(why) {
    tag = "";
    document.body.classList.toggle("stale", Boolean(why));
    if (one("#trouble").textContent !== why) one("#trouble").textContent = why;
  }

  // A page that is not to change checks the server by fetching the overview, which is cached.
  async function refresh() {
    const isOwn = isWanted();
    const address = isOwn ? location.href : one(".brand").href;
    const ask = (redirect) => fetch(address, { redirect, headers: { "If-None-Match": tag }, signal: AbortSignal.timeout(30000) });
    let answer = await ask("manual");
    // A redirect may renew the login and lead back here. Following one to another site fails like an outage does.
    const isRedirected = answer.type === "opaqueredirect";
    if (isRedirected) answer = await ask("follow").catch(() => null);
    if (answer?.status === 304) return;
    const page = new DOMParser().parseFromString((await answer?.text()) ?? "", "text/html");
    if (!one("#trouble", page) && (isRedirected || answer.ok || answer.status === 401)) {
      // Reloading cannot renew the dashboard's own login, and would replace this page with an error.
      const how = newLink && !isRedirected && !answer.ok ? `.${newLink}` : " by reloading this page.";
      return report(`Your login has expired. Sign in again${how}`);
    }
    if (!answer.ok || !one("#trouble", page)) {
      const why = one("#failure", page)?.textContent || one("#trouble", page)?.textContent;
      return report(why || `The server responded with status ${answer.status}: reload this page.`);
    }
    if (!isOwn || !isWanted()) return report(one("#trouble", page).textContent);
    tag = answer.headers.get("ETag") ?? "";
    document.body.className = page.body.className;
    morph(page);
  }

  // The focus follows a link to its new row, and leaves the list if that row is gone.
  function morph(page) {
    const focused = document.activeElement;
    const { href } = focused;
    for (const part of [".side", "main"]) Idiomorph.morph(one(part), one(part, page), { callbacks });
    const same = (link) => link.href === href && link.checkVisibility();
    const follower = same(focused) ? focused : href && [...document.querySelectorAll("main a")].find(same);
    if (follower) follower.focus({ preventScroll: true });
    else document.activeElement.blur();
  }

  async function tick() {
    const silence = `The server is not responding. This page shows the last data that it sent.${newLink}`;
    if (!document.hidden) await refresh().catch(() => report(silence));
    setTimeout(tick, 5000);
  }
  setTimeout(tick, 5000);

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
  // A plan does not include what is typed below it, so it cannot be confirmed until it is updated.
  addEventListener("input", ({ target }) => {
    if (target.closest("#update")) one("#confirm button")?.toggleAttribute("disabled", target.value !== target.defaultValue);
  });
  addEventListener("keydown", (event) => {
    // Enter presses the button beside its field, instead of the form's first one.
    if (event.key === "Enter" && event.target.matches(".bulk .row input")) {
      event.preventDefault();
      return one("button", event.target.closest(".row")).click();
    }
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select")) return;
    const page = goes && one(`.nav [data-key="${CSS.escape(event.key)}"]`);
    goes = false;
    if (!page && !keys[event.key]) return;
    event.preventDefault();
    if (page) page.click();
    else keys[event.key]();
  });
})();
