/** Events that released coordinators have stored read as sentences. */
import { expect, test } from "vitest";
import first from "../fixtures/released/1/api.json" with { type: "json" };
import second from "../fixtures/released/2/api.json" with { type: "json" };
import third from "../fixtures/released/3/api.json" with { type: "json" };
import { eventLine, type LoggedEvent } from "../../worker/object/events.ts";

test("every recorded event has a whole sentence", () => {
  const recorded = [first, second, third].flatMap(({ dataservices }) =>
    dataservices.flatMap(({ events }): { kind: string; data: object }[] => events),
  );
  const texts = recorded.map(
    ({ kind, data }) => eventLine({ id: 1, wallMs: 1, event: { kind, ...data } as LoggedEvent }).text,
  );
  expect(texts.length).toBeGreaterThan(100);
  expect(texts.filter((text = "") => !text.endsWith(".") || /undefined|null|NaN|\[object/.test(text))).toEqual([]);
});

test.each([
  [{}, true],
  [{ isUnacknowledged: true }, false],
] as const)("a successor that lacks log with %o alarms: %s", (more, isAlarm) => {
  const event = { kind: "possible-loss", op: 3, member: "db2", bytes: 96, ...more } as const;
  expect(eventLine({ id: 1, wallMs: 1, event }).text?.includes("may be lost")).toBe(isAlarm);
});
