/** Events that released coordinators have stored read as sentences. */
import { expect, test } from "vitest";
import { toEventLine, type LoggedEvent } from "../../../worker/object/events.ts";
import { it } from "./fixtures.ts";
import { ask, round, send } from "./service.ts";

const RECORDINGS = import.meta.glob<{ dataservices: { events: { kind: string; data: object }[] }[] }>(
  "../../fixtures/released/*/api.json",
  { eager: true },
);

test("every recorded event is rendered as a complete sentence", () => {
  const recorded = Object.values(RECORDINGS).flatMap(({ dataservices }) =>
    dataservices.flatMap(({ events }) => events),
  );
  const texts = recorded.map(
    ({ kind, data }) => toEventLine({ id: 1, wallMs: 1, event: { kind, ...data } as LoggedEvent }).text,
  );
  expect(texts.length).toBeGreaterThan(100);
  expect(texts.filter((text = "") => !text.endsWith(".") || /undefined|null|NaN|\[object/.test(text))).toEqual([]);
});

test.each([
  [{}, true],
  [{ isUnacknowledged: true }, false],
] as const)(
  "whether the text of a possible-loss event with the fields %o warns that writes may be lost is %s",
  (more, isAlarm) => {
    const event = { kind: "possible-loss", op: 3, member: "db2", bytes: 96, ...more } as const;
    expect(toEventLine({ id: 1, wallMs: 1, event }).text?.includes("may be lost")).toBe(isAlarm);
  },
);

it("if the primary loses its lease during the bootstrap, the event says that it was fenced, not that its server stopped", async ({
  unfounded,
}) => {
  const { db1 } = unfounded.members;
  await round(unfounded);
  await db1.speak(send);
  db1.die();
  db1.poll = { ...db1.poll, releaseCause: "lease-lost" };
  await db1.speak(send);
  const events = await (await ask("/v1/dataservices/alpha/events")).text();
  expect(events).toContain("db1 is FAILED: its lease ran out, so its agent fenced the server.");
  expect(events).not.toContain("its server has stopped");
});
