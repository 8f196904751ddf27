/** docs/operate/monitoring.md, the alerts and the dashboard speak of the metrics that there are, and of all of them. */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { METRICS as OF_AGENTS } from "../../../agent/member/monitoring/metrics.ts";
import { CHECKS } from "../../../agent/member/monitoring/checks.ts";
import { METRICS as OF_COORDINATOR } from "../../../worker/http/metrics.ts";

const ROOT = new URL("../../../", import.meta.url);
const read = (path: string): string => readFileSync(new URL(path, ROOT), "utf8");
const PAGE = read("docs/operate/monitoring.md") + read("docs/reference/metrics.md");
const NAMES = new Set([...OF_COORDINATOR, ...OF_AGENTS].map(({ name }) => name));

/** What stands between backticks in the first cells of a section's tables. */
function firstCells(heading: string): string[] {
  const [, rest = ""] = PAGE.split(new RegExp(`^#+ ${heading}$`, "m"));
  const [section = ""] = rest.split(/^#+ /m);
  const cells = [...section.matchAll(/^\| (`[^|]*`) \|/gm)].map(([, cell = ""]) => cell);
  return cells.flatMap((cell) => [...cell.matchAll(/`([^`]+)`/g)].map(([, word = ""]) => word));
}

function sorted(words: Iterable<string>): string[] {
  return [...new Set(words)].toSorted();
}

describe("the monitoring manual", () => {
  test("lists exactly the metrics that exist", () => {
    const coordinators = firstCells("The coordinator's metrics").filter((word) => word.startsWith("interrex_"));
    expect(sorted(coordinators)).toEqual(sorted(OF_COORDINATOR.map(({ name }) => name)));
    expect(sorted(firstCells("The agents' metrics"))).toEqual(sorted(OF_AGENTS.map(({ name }) => name)));
  });

  test("lists exactly the alerts that exist, with their severity", () => {
    const rules = [...read("monitoring/alerts.yml").matchAll(/- alert: (\w+)[^]*?severity: (\w+)/g)];
    expect(rules.length).toBeGreaterThan(10);
    expect(sorted(firstCells("All alerts"))).toEqual(sorted(rules.map(([, name = ""]) => name)));
    expect(rules.filter(([, name, severity]) => !PAGE.includes(`| \`${name}\` | ${severity} |`))).toEqual([]);
  });

  test("names only critical alerts that exist", () => {
    const rules = [...read("monitoring/alerts.yml").matchAll(/- alert: (\w+)[^]*?severity: (\w+)/g)];
    const critical = rules.flatMap(([, name = "", severity]) => (severity === "critical" ? name : []));
    expect(firstCells("Alerts").length).toBeGreaterThan(3);
    expect(critical).toEqual(expect.arrayContaining(firstCells("Alerts")));
  });

  test("lists exactly the health check paths for load balancers", () => {
    const paths = firstCells("Load balancers").map((path) => path.split("?")[0] ?? "");
    expect(sorted(paths)).toEqual(sorted(CHECKS));
  });
});

test.each(["monitoring/alerts.yml", "monitoring/dashboard.json", "test/unit/monitoring/alerts.test.yml"])(
  "%s uses only metrics that exist",
  (path) => {
    const asked = read(path).match(/\binterrex_\w+/g) ?? [];
    expect(asked.length).toBeGreaterThan(10);
    expect(asked.filter((name) => !NAMES.has(name.replace(/_(?:sum|count)$/, "")))).toEqual([]);
  },
);
