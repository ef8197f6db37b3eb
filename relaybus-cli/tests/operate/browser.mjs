// Drives the dashboard as a user would. `RELAYBUS_SCREENSHOTS` names a folder for screenshots.
import assert from "node:assert/strict";
import { createServer, get } from "node:http";
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const [play, scripts, link, hostile, secret] = process.argv.slice(2);
const browser = await require("playwright-core").chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu"] });
const context = await browser.newContext({ javaScriptEnabled: scripts === "on", viewport: { width: 1440, height: 900 } });
context.setDefaultTimeout(60000);
const page = await context.newPage();
const complaints = [];
page.on("pageerror", (error) => complaints.push(error));
page.on("console", (message) => message.type() === "error" && complaints.push(message.text()));
await page.goto(link);
const base = page.url();

// Focuses `target`. With JavaScript enabled, it must be reachable with the Tab key alone.
async function reach(target) {
  if (scripts === "off") return target.focus();
  const element = await target.elementHandle();
  for (let tabs = 0; !(await element.evaluate((it) => it === document.activeElement)); tabs++) {
    assert(tabs < 80, `no tab leads to ${target}`);
    await page.keyboard.press("Tab");
  }
}

async function follow(text) {
  await reach(page.locator("a:visible, button:visible").filter({ hasText: new RegExp(`^${text}`) }).first());
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
}

async function enter(name, text) {
  await reach(page.locator(`input[name=${name}]`).first());
  await page.keyboard.insertText(text);
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
}

async function confirm(outcome) {
  await enter("reason", "on call");
  const done = () => page.locator("#done").innerText();
  // The page does not wait for the end of a slow scan.
  while ((await done()).includes("in progress")) await page.reload();
  assert.match(await done(), outcome);
}

async function act(way, outcome) {
  for (const text of way) await follow(text);
  await confirm(outcome);
}

async function screenshot(name, fullPage = true) {
  const folder = process.env.RELAYBUS_SCREENSHOTS;
  if (folder) await page.screenshot({ path: `${folder}/${name}.png`, fullPage, caret: "initial" });
}

const shown = () => page.locator("main").innerText();

async function click(target) {
  await Promise.all([page.waitForNavigation(), target.first().click()]);
}

async function mend() {
  await act(["Review", "Requeue…"], /10 requeued/);
  await act(["Dead letters", "Requeue…"], /110 requeued/);
  await act(["Overview", "Hand over…"], /18 handed over/);
  await act(["Overview", "Explain", "Run now…"], /due now/);
  await follow("Overview");
  for (let looks = 0; !/Nothing needs attention/.test(await page.title()) || (await page.locator("[data-key=l] .count").count()); looks++) {
    assert(looks < 100, await page.title());
    await page.waitForTimeout(500);
    await page.reload();
  }

  await act(["Handlers", "crm.sync", "Pause…"], /Paused/);
  await act(["Overview", "Resume…"], /Resumed/);
  await enter("q", "0193d2b5");
  await follow("crm.sync");
  await reach(page.getByLabel("It has never run"));
  await page.keyboard.press("Space");
  await enter("to", "audit.log");
  await confirm(/was created/);
  await act(["Deliveries", "0193d2b5", "Give up…"], /dead letter/);
  await act(["Dead letters", "Discard all…"], /1 discarded/);
  await follow("Subscriptions");
  await follow("legacy.export");
  await enter("since", "7d");
  await enter("reason", "on call");
  // The page of a slow backfill shows its progress first.
  for (let looks = 0; /so far/.test(await page.locator("#done").innerText()); looks++) {
    assert(looks < 100, "the backfill has not finished");
    await page.waitForTimeout(500);
    await page.reload();
  }
  assert.match(await page.locator("#done").innerText(), /18 deliveries added/);
  await act(["Subscriptions", "Unsubscribe…", "Also discard"], /1 subscription removed and 18 deliveries discarded/);
  await act(["Workers", "End session…"], /has ended/);
  await enter("completed", "7d");
  await confirm(/Nothing changed/);
  await follow("Theme");
  assert.equal(await page.locator("html").getAttribute("data-theme"), "dark");
  assert.match(await page.title(), /^Actions/);
  assert.deepEqual(complaints, []);
}

async function look() {
  const one = (id) => `/delivery?id=${encodeURIComponent(id)}`;
  const paths = ["", "/dead", one("crm.sync#0193d2b5"), one(`billing.invoice#${hostile}`), "/handlers", "/handlers?id=search.reindex",
    "/figures?span=5m", `/deliveries?key=${encodeURIComponent(hostile)}`, "/keys", "/workers", "/actions", "/find?q=customer-8841",
    "/plan?from=search.reindex&to=search.index", "/plan?dead=0s", "/find?q=nowhere",
    "/subscriptions", "/handlers?id=legacy.export", "/plan?backfill=legacy.export&since=7d",
    "/deliveries?status=retrying&handler=crm.sync", "/dead?handler=billing.invoice",
    "/deliveries", "/deliveries?status=retrying", "/deliveries?status=dead", "/handlers?id=reminders.send", "/timers",
    "/timeline?key=customer-8841", `/timeline?key=${encodeURIComponent(hostile)}`];
  const error = "contact is locked by import 5512";
  const essentials = {
    "": ["leap_day_reminders", "30 2 29 2 *", "America/Los_Angeles", "northwind_traders"],
    "/deliveries?status=retrying": [error, "customer-8841", "crm.sync"],
    "/deliveries?status=dead": ["503 Service Unavailable", "billing.invoice"],
    "/keys": [error, "customer-8841", "crm.sync"],
    "/find?q=customer-8841": ["customer.updated.v1"],
    "/timeline?key=customer-8841": [error, "customer.updated.v1", "crm.sync"],
    "/timers": ["trial:account-7", "trial.ending.v1", "Cancel timer"],
    "/actions": ["maria", "waiting for the import"],
  };
  for (const [number, path] of paths.entries()) {
    const source = await (await page.goto(base + path)).text();
    for (const never of [secret, "ada@example.org", "<img src=x", "\u202e", "\u001b"]) assert(!source.includes(never), `${never} in ${path}`);
    await page.keyboard.press("p");
    await page.evaluate(require("axe-core").source);
    for (const [colorScheme, width] of [["light", 1440], ["dark", 390]]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 900 });
      const found = await page.evaluate(async () => {
        const { violations } = await axe.run({ preload: false, resultTypes: ["violations"] });
        return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 150)} ${nodes[0].failureSummary}`);
      });
      const excess = (await page.evaluate(() => document.documentElement.scrollWidth)) - width;
      if (excess > 0) found.push(`it is ${excess} px wider than the screen of ${width} px`);
      found.push(...(await page.evaluate(squeezedTables)));
      const cells = (await page.locator("tbody").allInnerTexts()).join("\n");
      found.push(...(essentials[path] ?? []).filter((text) => !cells.includes(text)).map((text) => `no table shows "${text}"`));
      complaints.push(...found.map((finding) => `${path.slice(0, 30)}, ${colorScheme}: ${finding}`));
      await screenshot(`${number}-${colorScheme}`);
    }
  }
  assert.deepEqual(complaints, []);

  // On a phone, every page is in the menu without scrolling, and the largest counts fit.
  await page.goto(`${base}/handlers`);
  await page.keyboard.press("p");
  await page.locator("td.num").evaluateAll((cells) => cells.forEach((cell) => (cell.textContent = "10,000+")));
  const edges = await page.locator(".nav a, table").evaluateAll((all) => all.map((one) => one.getBoundingClientRect().right));
  assert(Math.max(...edges) <= 390, `${edges}`);
}

// Runs in the page. Reports tables that leave their card, and words that break although they have at most 20 characters.
function squeezedTables() {
  const found = new Set();
  for (const table of document.querySelectorAll("table")) {
    if (!table.checkVisibility()) continue;
    if (table.getBoundingClientRect().right > table.closest(".card").getBoundingClientRect().right) found.add(`"${table.caption.textContent}" leaves its card`);
    const texts = document.createTreeWalker(table.tBodies[0], NodeFilter.SHOW_TEXT);
    for (let text; (text = texts.nextNode()); ) {
      for (const { 0: word, index } of text.data.matchAll(/(?<![^\s-])[\w.:/]{2,20}(?![^\s-])/g)) {
        const range = new Range();
        range.setStart(text, index);
        range.setEnd(text, index + word.length);
        if (new Set([...range.getClientRects()].map(({ top }) => top)).size > 1) found.add(`the word "${word}" is broken`);
      }
    }
  }
  return [...found];
}

// The first two actions are discards that were interrupted, and 620 dead letters are left.
async function interrupted() {
  await page.goto(`${base}/plan?continue=1`);
  await page.evaluate(require("axe-core").source);
  assert.deepEqual(await page.evaluate(async () => (await axe.run({ preload: false })).violations), []);
  await follow("Abandon");
  assert.match(await page.locator("#done").innerText(), /500 discarded; the rest was skipped/);
  await follow("Actions");
  await follow("Continue…");
  await follow("Go back");
  assert.equal(page.url(), `${base}/actions`);
  await page.goBack();
  const wrong = await page.evaluate(async (to) => (await fetch(to, { method: "POST", body: new URLSearchParams("continued=2&typed=1") })).status, `${base}/act`);
  assert.equal(wrong, 400);
  await enter("typed", "620");
  assert.match(await page.locator("#done").innerText(), /1,120 discarded/);
}

async function live() {
  const stranger = await (await browser.newContext()).newPage();
  for (const address of [link, base]) assert.equal((await stranger.goto(address)).status(), 401);

  assert.equal((await page.goto(`${base}/`)).url(), base);
  await page.keyboard.press("?");
  await page.getByText("this help").waitFor();
  await Promise.all([page.waitForNavigation(), page.keyboard.type("gd")]);
  await page.keyboard.type("jjk");
  assert.equal(await page.evaluate(() => document.activeElement.tagName), "SUMMARY");
  await page.getByLabel("All 120", { exact: true }).check();
  await page.getByLabel("Find", { exact: true }).fill("half a sen");

  // Another port on this host is the hardest cross-origin case, because the browser still sends the cookie.
  const other = await context.newPage();
  await other.goto(`${base}/handlers?id=billing.invoice`);
  await other.getByText("Pause…").click();
  const [plan, asking] = [await other.locator("[name=plan]").inputValue(), other.url()];
  const form = `<form method="post" action="${base}/act"><button name="plan" value="${plan}">Win</button></form>`;
  await other.goto(await serve((_, answer) => answer.setHeader("content-type", "text/html").end(form)));
  const [refusal] = await Promise.all([other.waitForNavigation(), other.getByText("Win").click()]);
  assert.equal(refusal.status(), 403);
  await other.goto(asking);
  await Promise.all([other.waitForNavigation(), other.getByRole("button", { name: "Pause" }).click()]);
  await other.close();

  const readAt = await page.locator(".live time").innerText();
  await page.locator(".live time").filter({ hasNotText: readAt }).waitFor();
  assert.equal(await page.evaluate(() => document.activeElement.value), "half a sen");
  assert(await page.getByLabel("All 120", { exact: true }).isChecked());
  assert.deepEqual(complaints, []);
  await context.setOffline(true);
  await page.getByText("is not responding").waitFor();
  assert(await page.locator(".stale .what").isVisible());
}

// The store does not list events by time.
async function unordered() {
  await enter("q", "needle");
  const text = await page.locator("#page").innerText();
  assert.match(text, /not in order of time[^]*Newer and older events may match too/);
  assert.doesNotMatch(text, /back to/);
}

async function serve(respond) {
  const server = createServer(respond);
  await new Promise((listening) => server.listen(0, "127.0.0.1", listening).unref());
  return `http://127.0.0.1:${server.address().port}`;
}

const forward = (asked, answer) =>
  get(new URL(asked.url, base), { headers: asked.headers }, (got) => got.pipe(answer.writeHead(got.statusCode, got.headers)))
    .on("error", () => answer.destroy());
const status = (code) => (_, answer) => answer.writeHead(code).end();

const refreshOften = () =>
  page.addInitScript(() => {
    const later = setTimeout;
    window.setTimeout = (call, delay) => later(call, Math.min(delay, 100));
  });

// The dashboard is behind an application that has its own login.
async function expired() {
  const form = (_, answer) => answer.setHeader("content-type", "text/html").end("<form>Password</form>");
  const redirect = (location) => (_, answer) => answer.writeHead(302, { location }).end();
  const renew = (asked, answer) => (asked.url.endsWith("?renewed") ? forward : redirect("?renewed"))(asked, answer);
  let respond = forward;
  const application = await serve((asked, answer) => (asked.url === "/login" ? form : respond)(asked, answer));
  await refreshOften();
  await page.goto(application + new URL(base).pathname);
  for (const [failure, message] of [
    [redirect("/login"), "Sign in again"],
    [redirect(await serve(form)), "Sign in again"],
    [form, "Sign in again"],
    [status(401), "Sign in again"],
    [status(502), "status 502"],
  ]) {
    respond = failure;
    await page.locator(".stale #trouble").getByText(message).waitFor();
    assert(await page.locator(".needs").isVisible());
    respond = renew;
    await page.locator("body:not(.stale)").waitFor();
  }
}

const DEAD_LIST = "/deliveries?status=dead&handler=billing.invoice";

async function repeat() {
  await act(["Review", "Requeue…"], /10 requeued/);
  await page.goBack();
  await page.reload();
  await screenshot("repeat");
  assert.match(await shown(), /This plan has run[^]*10 requeued/);
  assert.equal(await page.locator("[name=plan]").count(), 0);
  await follow("Make a new plan");
  assert.match(await shown(), /The oldest 10 of/);
}

const control = (text) => page.locator("main :is(a, button):visible").filter({ hasText: new RegExp(`^${text}`) });
const press = (text) => click(control(text));
const command = () => page.locator(".cli code").innerText();

// Each step is the text of a button, or the name of a field with the text to enter.
async function take(step) {
  if (typeof step === "string") return press(step);
  await page.locator(`main input[name=${step[0]}]`).fill(step[1]);
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
}

// Takes the steps from the page at `path`, each of which leads to a plan. Leaves every plan in every way, and confirms the last.
async function leaveAndConfirm(path, steps, outcome) {
  const start = base + path;
  await page.goto(start);
  for (let looks = 0; typeof steps[0] === "string" && !(await control(steps[0]).count()); looks++) {
    assert(looks < 60, `${path} has no "${steps[0]}"`);
    await page.waitForTimeout(500);
    await page.reload();
  }
  // Times that are relative to the present move with each plan.
  const planned = async () => (await command()).replace(/\d{4}-\S+/g, "");
  for (const step of steps) {
    await take(step);
    const plan = await planned();
    assert.match(await shown(), /Nothing has changed yet/, `${step}`);
    await press("(Cancel|Keep timer|Go back)$");
    assert.equal(page.url(), start, plan);
    await page.goBack();
    assert.equal(await planned(), plan);
  }
  if (!outcome) return;
  const typed = page.locator("[name=typed]");
  if (await typed.count()) await typed.fill((await typed.getAttribute("pattern")).split("|")[0]);
  await confirm(outcome);
  await page.goBack();
  assert.match(await shown(), /This plan has run/);
  await press("Go back");
  assert.equal(page.url(), start);
  await page.goBack();
  await page.goForward();
  assert.equal(await page.locator("#failure").count(), 0, await shown());
}

async function waysBack() {
  const delivery = (number) => `/delivery?id=crm.sync%230193d2b${number}-1c40-7c3a-9f55-2a41c0e7d8b1`;
  const retries = "/deliveries?status=retrying&handler=crm.sync";
  await page.goto(`${base}/deliveries?handler=search.reindex`);
  const stranded = (await page.locator("tbody a.name").first().evaluate((link) => link.href)).slice(base.length);
  for (const way of [
    [delivery(1), ["Run now…"], /due now/],
    ["/dead", ["Requeue…"], /10 requeued/],
    [retries, ["Run all now…"], /1 retry brought forward/],
    [stranded, ["Give up…", "Also let later"], /now a dead letter/],
    [retries, ["Give up all…", "Also let later"], /1 dead-lettered/],
    ["/handlers?id=crm.sync", ["Pause…"], /Paused/],
    ["", ["Resume…"], /Resumed/],
    [delivery(5), ["Deliver again…"], /was created/],
    [delivery(6), [["to", "billing.invoice"]], /was created/],
    ["", ["Hand over…"], /18 handed over/],
    ["/handlers?id=legacy.export", ["Backfill…", "Skip the past"]],
    ["/handlers?id=legacy.export", ["Backfill…", ["since", "7d"]], /added/],
    ["/subscriptions", ["Unsubscribe…", "Also discard", "Keep the deliveries"], /1 subscription removed/],
    ["/actions", [["completed", "7d"]], /Nothing changed/],
    ["/timers", ["Cancel timer…"], /timer is cancelled/],
    ["/timeline?key=account-7", ["Cancel timer…"], /timer is cancelled/],
    ["/timeline?key=account-7", ["Erase the key", ["type", "trial.endng.v1"]], /0 events erased/],
    ["/timeline?key=account-7", ["Erase the key", ["type", "trial.ending.v1"], "Also delete"], /1 timer cancelled/],
    ["/dead?handler=billing.invoice", ["Discard all…"], /discarded/],
    ["/workers", ["End session…"], /has ended/],
  ]) await leaveAndConfirm(...way);
  assert.deepEqual(complaints, []);
}

// `hostile` is a plan to erase the key `account-7`, which has gained a fourth timer since.
async function outgrown() {
  await page.goto(`${base}/timeline?key=account-7`);
  await page.getByLabel("Ordering key").fill("account-8");
  await screenshot("timeline");
  await press("Erase the key account-7…");
  await screenshot("erasure-refused");
  await press("Also delete unfinished work…");
  const [field, erase] = [page.getByLabel("Only these event types"), page.getByRole("button", { name: "Erase" })];
  await field.fill("trial.endng.v1");
  assert(await erase.isDisabled());
  await press("Update the plan");
  assert.match(await command(), /--type trial\.endng\.v1/);
  await page.goBack();
  assert.equal(await field.inputValue(), "");
  await page.goForward();
  await take(["type", ""]);
  assert.equal(await command(), "relaybus erase --discard account-7");

  await page.locator("[name=plan]").evaluate((input, plan) => (input.value = plan), Buffer.from(hostile).toString("base64url"));
  await click(erase);
  while ((await shown()).includes("in progress")) await page.reload();
  await screenshot("erasure-stopped");
  assert.match(await page.locator("#done").innerText(), /stopped[^]*more to delete than its plan showed \(4 timers[^]*Abandon/);
  await press("Continue$");
  while ((await shown()).includes("in progress")) await page.reload();
  assert.match(await page.locator("#done").innerText(), /4 timers cancelled/);
  await press("Go back");
  assert.equal(page.url(), `${base}/timeline?key=account-7`);
  assert.deepEqual(complaints, []);
}

async function viewOnly() {
  const menu = await page.locator(".nav a").evaluateAll((all) => all.map((link) => link.href));
  const others = ["/timeline?key=account-7", "/timeline?key=customer-8841", "/delivery?id=crm.sync%230193d2b1", "/handlers?id=crm.sync",
    "/handlers?id=legacy.export", "/handlers?id=search.reindex", DEAD_LIST, "/find?q=customer-8841", "/actions?done=1"];
  assert(menu.includes(`${base}/timers`));
  for (const address of [...menu, ...others.map((path) => base + path)]) {
    const answer = await page.goto(address);
    assert.equal(answer.status(), 200, address);
    const source = await answer.text();
    for (const never of [secret, "ada@example.org", "/plan", "/act\"", "/act?"]) assert(!source.includes(never), `${never} in ${address}`);
    assert.match(source, /view-only access/);
  }
  await follow("Timers");
  await press("account-7");
  assert.match(await shown(), /trial:a[^]*trial:c/);
  assert.equal((await page.goto(`${base}/plan?dead=0s`)).status(), 403);
  await press("Go back");
  assert.equal(page.url(), base);
}

async function fields() {
  const list = `${base}${DEAD_LIST}&message=503`;
  await page.goto(list);
  await enter("first", "3");
  // Without JavaScript, Enter presses the form's first button, which filters the list.
  if (scripts === "off") await follow("Requeue all…");
  assert.match(await shown(), /The oldest 3 of 120[^]*contain “503”/);

  await page.goto(list);
  await screenshot("fields");
  await page.getByLabel("Error contains").fill("");
  await follow("Requeue all…");
  assert.doesNotMatch(await shown(), /503”/);
  await follow("Cancel");
  assert.equal(page.url(), list);
  await enter("message", "503");
  assert.match(await page.title(), /^Deliveries/);

  await page.goto(`${base}/dead`);
  assert(await page.getByLabel("Oldest 10").isChecked());
  await follow("Discard all…");
  assert.match(await page.locator(".confirm h2").innerText(), /^120 dead letters/);

  await page.goto(list);
  assert.equal(await page.getByLabel("Spread over").getAttribute("placeholder"), "all at once");
  await follow("last hour");
  await follow("Filter");
  await click(page.locator("a.pill", { hasText: "since" }));
  assert.equal(new URL(page.url()).searchParams.get("since") ?? "", "");
  await page.getByLabel("Only the oldest").fill("3");
  await follow("Discard all…");
  assert.match(await page.locator("#failure").innerText(), /cannot be limited/);
}

// `twin.a` has 40 dead letters and `twin.b` has 15, all with one error and one key of 600 characters.
async function plans() {
  await page.goto(`${base}/dead?handler=twin.b`);
  await act(["Requeue…"], /10 requeued/);
  await page.goto(`${base}/dead?handler=twin.b`);
  assert.match(await shown(), /Of the first 10/);
  await page.goto(`${base}/dead?handler=twin.a`);
  assert.doesNotMatch(await shown(), /Of the first 10/);
  assert(await page.getByLabel("Oldest 10").isChecked());

  await follow("Discard all…");
  await post({ do: "requeue", selection: { handler: "twin.a" }, first: 15 });
  await confirm(/25 discarded; 15 of the planned deliveries had changed meanwhile/);

  await page.goto(`${base}/timeline?key=${"k".repeat(600)}`);
  await follow("Erase");
  assert.match(await page.locator(".confirm h2").innerText(), /\b40\b/);

  await page.goto(`${base}/handlers?id=twin.a`);
  await follow("Pause…");
  await post({ do: "pause", handler: "twin.a" });
  await page.reload();
  await screenshot("empty-plan");
  assert.match(await shown(), /nothing to do/);
  await follow("Go back");
  assert.match(await page.title(), /twin\.a/);

  await page.keyboard.press("?");
  await screenshot("help", false);
  for (const key of await page.locator(".nav [data-key]").evaluateAll((all) => all.map((one) => one.dataset.key))) {
    await page.locator("#keys").getByText(`g ${key}`, { exact: true }).waitFor();
  }
  const help = await page.locator("#keys").boundingBox();
  assert(Math.abs(help.x + help.width / 2 - 720) < 10, "the help is not centred");
}

// The key `acme` has a timer, a dead letter and its `DeadLettered` event.
async function erasure() {
  await page.goto(`${base}/timeline`);
  await enter("key", "acme");
  assert.match(await shown(), /trial:acme[^]*alerts[^]*the account is closed/);
  await follow("Erase the key acme…");
  assert.match(await shown(), /unfinished work/);
  assert.equal(await page.locator("[name=plan]").count(), 0);
  await follow("Also delete unfinished work…");
  await confirm(/2 events erased, 1 delivery deleted and 1 timer cancelled/);
  await page.goto(`${base}/timeline?key=acme`);
  await screenshot("erased");
  assert.match(await shown(), /1 delivery removed unhandled/);
  assert.doesNotMatch(await shown(), /trial:acme|the account is closed/);
  assert.deepEqual(complaints, []);
}

// Follows each link of the overview's problem, and each plan that its page offers. `hostile` is a text that the page must show.
async function links() {
  const addresses = (selector) => page.locator(selector).evaluateAll((all) => all.map((link) => link.href));
  const visit = async (address) => {
    assert.equal((await page.goto(address)).status(), 200, address);
    assert.equal(await page.locator("#failure").count(), 0, address);
  };
  const first = await addresses(".needs a");
  assert(first.length > 0, await shown());
  for (const address of first) {
    await visit(address);
    assert((await shown()).includes(hostile), `${address}: ${await shown()}`);
    for (const plan of await addresses("main a[href*='/plan']")) await visit(plan);
  }
  assert.deepEqual(complaints, []);
}

// Runs an action beside the open page.
async function post(action) {
  const send = async (path, data) => (await context.request.post(`${base}/api/v1/${path}`, { data, headers: { origin: new URL(base).origin } })).json();
  assert((await send("act", { plan: await send("plan", action) })).count > 0);
}

async function selection() {
  await refreshOften();
  await page.goto(base + DEAD_LIST);
  await page.keyboard.type("jjj");
  const selected = () => page.evaluate(() => document.activeElement.href);
  const replaced = async (href) => page.waitForFunction((old) => document.querySelector("tbody a").href !== old, href);
  const [top, chosen] = [await page.locator("tbody a").first().evaluate((link) => link.href), await selected()];
  // These fail again, and come back at the top of the list.
  await post({ do: "requeue", selection: { handler: "billing.invoice" }, first: 5 });
  await replaced(top);
  assert.equal(await selected(), chosen);

  const event = new URL(chosen).searchParams.get("id").split("#")[1];
  await post({ do: "discard", selection: { handler: "billing.invoice", event } });
  await page.locator(`tbody a[href$="${event}"]`).waitFor({ state: "detached" });
  assert.equal(await selected(), undefined);
}

// A proxy stands for a server that stops, and then restarts with another sign-in link.
async function stale() {
  let respond = forward;
  const proxy = (await serve((asked, answer) => respond(asked, answer))) + new URL(base).pathname;
  await refreshOften();
  await page.setViewportSize({ width: 390, height: 700 });
  for (const path of [DEAD_LIST, "/find?q=order.placed.v1", "/plan?dead=0s"]) {
    await page.goto(proxy + path);
    await page.evaluate(() => {
      getSelection().selectAllChildren(document.querySelector("h1"));
      scrollTo(0, 2000);
    });
    for (const [failure, message] of [[(_, answer) => answer.destroy(), /not responding.*new sign-in link/], [status(401), /expired\. Sign in again\. .*new sign-in link/]]) {
      respond = failure;
      await page.locator(".stale #trouble").getByText(message).waitFor();
      const { y } = await page.locator("#trouble").boundingBox();
      assert(y >= 0 && y < 600, `the warning is at ${y} px on ${path}`);
      if (path === DEAD_LIST) await screenshot("stale", false);
      respond = forward;
      await page.locator("body:not(.stale)").waitFor();
    }
    assert.equal(await page.evaluate(() => getSelection().toString()), await page.locator("h1").innerText());
  }
}

async function signedIn() {
  assert.equal((await page.goto(link)).url(), base);
}

async function parked() {
  await follow("Blocked keys");
  await screenshot("parked-keys");
  await page.setViewportSize({ width: 390, height: 800 });
  await screenshot("parked-keys-phone");
  const row = page.locator("tr", { hasText: "account-7" });
  assert.match(await row.innerText(), /the account is closed[^]*parked/);
  await click(row.getByText("account-7"));
  await screenshot("parked-delivery-phone", false);
  const top = async (name) => (await page.getByRole("heading", { name }).boundingBox()).y;
  assert((await top("History")) < (await top("Payload")));
  await page.goBack();
  await click(row.getByText("Requeue…"));
  await screenshot("parked-plan-phone");
  await confirm(/1 requeued/);
  await screenshot("parked-done-phone");
  await follow("Go back");
  assert.match(await page.title(), /^Blocked keys/);
  assert.equal(await row.getByText("parked").count(), 0);
}

async function longKey() {
  await page.goto(`${base}/delivery?id=ledger.book%23b-1`);
  await click(page.getByText("Pause this key…"));
  await screenshot("long-key-plan", false);
  await confirm(/Paused/);
  await follow("Overview");
  await screenshot("long-key-overview", false);
  await click(page.locator(".needs li", { hasText: "Paused by" }).getByText("View deliveries"));
  assert.match(await shown(), /b-2/);
  await page.goBack();
  await click(page.getByText("Resume this key…"));
  await confirm(/Resumed/);
  await page.goto(`${base}/deliveries?status=dead&handler=ledger.book`);
  await click(page.locator("td.wide a", { hasText: "üü" }));
  await click(page.getByRole("button", { name: "Filter" }));
  await click(page.getByText("Requeue all…"));
  assert.match(await shown(), /only events with key üü/);
  await confirm(/1 requeued/);
}

try {
  await { mend, look, interrupted, live, expired, unordered, repeat, fields, plans, erasure, links, selection, stale, signedIn, parked, longKey, waysBack, outgrown, viewOnly }[play]();
} finally {
  await browser.close();
}
