/** What a member's card says. */
import { expect, it } from "vitest";
import type { EngineName, Position } from "#shared/domain/position.ts";
import type { DatasourceStatus } from "#shared/protocol/api.ts";
import { listMemberFigures, describeMemberState } from "../../../worker/web/format.ts";
import { datasource, status } from "../cli/statuses.ts";

function figures(given: Partial<DatasourceStatus>): Record<string, string> {
  const member = datasource("db1", given);
  return Object.fromEntries(listMemberFigures(member, status({ datasources: [member] })));
}

const at = (engine: EngineName): Position => ({ engine, systemId: "1", timeline: 1, lsn: "0/3000060", history: [] });

it.each([
  ["postgres", "PostgreSQL", "0/3000060"],
  ["mariadb", "MariaDB", "transaction 50331744"],
  ["mysql", "MySQL", "transaction 50331744"],
] as const)("a %s server is shown with its product name and its own format of log position", (engine, title, place) => {
  const online = { state: "online", engine, version: "10.11.6" } as const;
  expect(figures({ dataserver: online, position: at(engine) })).toMatchObject({
    [title]: "10.11.6",
    Position: place,
  });
  expect(figures({ dataserver: { ...online, state: "unknown" } })).toMatchObject({
    [title]: "does not answer",
    Position: "unknown",
  });
});

it("the status page shows an agent's version only while that agent reports", () => {
  expect(figures({ manager: { state: "online", version: "0.2.0" } })["Agent"]).toBe("0.2.0");
  expect(figures({ manager: { state: "stopped", version: "0.2.0" } })["Agent"]).toBe("not reporting");
});

it.each<[string, Partial<DatasourceStatus>]>([
  ["ONLINE", {}],
  ["SILENT", { manager: { state: "stopped" } }],
  ["STOPPED", { dataserver: { state: "stopped", engine: "postgres", version: "" } }],
  ["NO ANSWER", { dataserver: { state: "unknown", engine: "postgres", version: "" } }],
  ["UNKNOWN", { isUnknown: true }],
  ["FAILED", { state: "failed", manager: { state: "stopped" } }],
])("a member is shown as %s according to its observed state", (word, given) => {
  const member = datasource("db1", given);
  expect(describeMemberState(member, status({ datasources: [member] })).word).toBe(word);
  expect("In this state for" in figures(given)).toBe(word === "ONLINE" || word === "FAILED");
});
