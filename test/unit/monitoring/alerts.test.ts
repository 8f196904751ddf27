/** The alert rules and the dashboard, as Prometheus' own tool judges them: what fires, when, and with which texts. */
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { describe, expect, onTestFinished, test } from "vitest";

const run = promisify(execFile);
const ROOT = new URL("../../../", import.meta.url).pathname;
const PROMTOOL = await run("promtool", ["--version"]).then(
  () => true,
  () => false,
);

async function promtool(...words: string[]): Promise<string> {
  const { stdout, stderr } = await run("promtool", words, { cwd: ROOT, timeout: 30_000 });
  return stdout + stderr;
}

describe.skipIf(!PROMTOOL)("the alert rules (skipped where promtool is not installed)", () => {
  test("pass promtool's syntax check", async () => {
    expect(await promtool("check", "rules", "monitoring/alerts.yml")).toContain("SUCCESS");
  });

  test("fire when they should, and not during a failover", async () => {
    expect(await promtool("test", "rules", "test/unit/monitoring/alerts.test.yml")).toContain("SUCCESS");
  });
});

describe.skipIf(!PROMTOOL)("the dashboard (skipped where promtool is not installed)", () => {
  const { panels } = JSON.parse(readFileSync(join(ROOT, "monitoring/dashboard.json"), "utf8")) as {
    panels: { title: string; targets: { expr: string }[] }[];
  };
  const series = (name: string, labels: string, value: number) => ({
    series: `interrex_${name}{dataservice="alpha",${labels}}`,
    values: String(value),
  });
  const stoppedInMaintenance = [
    series("epoch", "", 1),
    series("policy", 'policy="automatic"', 0),
    series("policy", 'policy="maintenance"', 1),
    series("coordinator_state", 'state="online"', 0),
    series("coordinator_state", 'state="restored"', 1),
    ...["db1", "db2"].flatMap((member, isUp) => [
      series("member_state", `member="${member}",state="online"`, 1),
      series("member_server_up", `member="${member}"`, isUp),
    ]),
  ];

  // The panels show -1 as a red "unknown", and a name with the value 0 in red or orange.
  test.each<[string, object[], [title: string, labels: string, value: number][]]>([
    [
      "a coordinator that does not answer",
      [series("dataservice_up", "", 0)],
      [
        ["Primary", '{member="unknown"}', 0],
        ["Policy", '{policy="unknown"}', 0],
        ["Members ONLINE", "{}", -1],
        ["Open problems", "{}", -1],
        ["Last failover", "{}", -1],
        ["Coordinator", '{state="silent"}', 0],
        ["Problems", '{code="unknown: the coordinator does not answer"}', 1],
      ],
    ],
    [
      "a stopped server, MAINTENANCE or a restored coordinator",
      stoppedInMaintenance,
      [
        ["Policy", '{dataservice="alpha",policy="maintenance"}', 0],
        ["Members ONLINE", "{}", 1],
        ["Open problems", "{}", 0],
        ["Coordinator", '{dataservice="alpha",state="restored"}', 0],
      ],
    ],
  ])("does not show %s as healthy", async (_, input_series, shown) => {
    const promql_expr_test = shown.map(([title, labels, value]) => ({
      expr: panels.find((panel) => panel.title === title)?.targets[0]?.expr.replaceAll("$dataservice", "alpha"),
      exp_samples: [{ labels, value }],
    }));
    const directory = mkdtempSync(join(tmpdir(), "interrex-dashboard-"));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = join(directory, "test.json");
    writeFileSync(file, JSON.stringify({ tests: [{ interval: "1m", input_series, promql_expr_test }] }));
    expect(await promtool("test", "rules", file)).toContain("SUCCESS");
  });
});
