/** An agent that only watches gives no advice that would undo the other manager's work. */
import { expect, test } from "vitest";
import { checkToJson, toEngineCheck, warning } from "../../../../agent/engine/requirements.ts";
import { adaptCheckForWatchOnly } from "../../../../agent/engine/watcher.ts";

const shown = (code: string) =>
  checkToJson(adaptCheckForWatchOnly(toEngineCheck({ code }, warning("found", "ALTER SYSTEM ..."))));

test("a watch-only agent does not advise changing the other manager's synchronous standbys", () => {
  expect(shown("own-standby-names")).toMatchObject({
    level: "warning",
    detail: expect.stringMatching(/^found: leave/),
  });
  expect(JSON.stringify(shown("own-standby-names"))).not.toContain("ALTER SYSTEM");
});

test.each(["rewinding-from", "rewind-rights", "replication-account"])(
  "a watch-only agent's --check rates the finding '%s' as ok, and says that `setup --take-over` will fix it",
  (code) => {
    expect(shown(code)).toMatchObject({ level: "ok", detail: "found; `rex agent setup --take-over` sees to that" });
  },
);

test("a watch-only agent's --check still shows the warning and remedy for a finding that `setup --take-over` will not fix", () => {
  expect(shown("archive-timeout")).toMatchObject({ level: "warning", remedy: "ALTER SYSTEM ..." });
});
