/** `npm run screenshots`: the manual's picture of the status page, from a failover of real servers. */
import { join } from "node:path";
import { Stage } from "../../support/harness/stage.ts";
import { ROOT } from "../../support/runner/suites.ts";
import { hasBrowser, launchBrowser, Visitor } from "./browser.ts";

const PICTURE = join(ROOT, "docs", "images", "failover.png");
const SCREEN = { viewport: { width: 1200, height: 720 }, locale: "en-GB", timezoneId: "UTC" };

async function photographFailover(stage: Stage): Promise<void> {
  const cluster = await stage.cluster({ create: { durability: "sync" } });
  await cluster.untilOnline();
  const browser = await launchBrowser();
  try {
    const visitor = await Visitor.open(browser, cluster.coordinator.url, SCREEN);
    await visitor.signIn(await cluster.createToken("operator", "dba"));
    await visitor.untilHeadline("Clients can write to db1");
    await cluster.host("db1").kill();
    await visitor.untilHeadline(/Clients can write to db[23]/);
    await visitor.page.getByText(/No writes for [\d.]+ s,/).waitFor();
    await visitor.page.screenshot({ path: PICTURE });
  } finally {
    await browser.close();
  }
}

if (!hasBrowser) {
  console.error("npm run screenshots needs Chromium: apt-get install chromium");
  process.exit(1);
}
const opened = await Stage.open(console.error);
for (const signal of ["SIGINT", "SIGTERM"] as const)
  process.once(signal, () => void opened.end().then(() => process.exit(1)));
try {
  await photographFailover(opened);
} finally {
  await opened.end();
}
console.log(PICTURE);
