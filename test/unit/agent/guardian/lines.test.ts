/** What agent and guardian say to each other: whole, or not at all. */
import { describe, expect, test } from "vitest";
import {
  GuardianMessageReader,
  encodeGuardianMessage,
  type GuardianMessage,
} from "../../../../agent/guardian/lines.ts";

const LEASE = {
  epoch: 3,
  ttlMs: 5_000,
  base: { monoMs: 10.5, bootMs: 20, wallMs: 30 },
  bootId: "boot",
  hasLeaseDoor: true,
};
const HELD = { attempted: 3, released: 2, policy: "maintenance", policyVersion: 4, lease: LEASE } as const;
const TOLD: GuardianMessage = { kind: "told", dataDirectory: "/data", fenceMs: 1_500, held: HELD, isFencing: true };

test("a message between agent and guardian is decoded unchanged, however it is split", () => {
  const lines: GuardianMessage[] = [
    { kind: "hello", version: 1, pid: 7 },
    TOLD,
    { ...TOLD, held: { ...HELD, lease: null }, isFencing: false },
    { kind: "look" },
    { kind: "yield" },
  ];
  const text = lines.map(encodeGuardianMessage).join("");
  const reader = new GuardianMessageReader();
  expect(text.split("").flatMap((letter) => reader.push(letter))).toEqual(lines);
  expect(new GuardianMessageReader().push(text)).toEqual(lines);
});

describe("a message between agent and guardian is rejected", () => {
  const numbers = [-1, 1.5, "1", null];
  const broken: [string, object][] = [
    ...numbers.flatMap((number): [string, object][] => [
      [`attempted ${String(number)}`, { ...TOLD, held: { ...HELD, attempted: number } }],
      [`released ${String(number)}`, { ...TOLD, held: { ...HELD, released: number } }],
      [`policy version ${String(number)}`, { ...TOLD, held: { ...HELD, policyVersion: number } }],
      [`lease of epoch ${String(number)}`, { ...TOLD, held: { ...HELD, lease: { ...LEASE, epoch: number } } }],
      [`lease for ${String(number)} ms`, { ...TOLD, held: { ...HELD, lease: { ...LEASE, ttlMs: number } } }],
      [`fence bound ${String(number)}`, { ...TOLD, fenceMs: number }],
    ]),
    ["a lease without clocks", { ...TOLD, held: { ...HELD, lease: { ...LEASE, base: { monoMs: 1, bootMs: 2 } } } }],
    ["a lease without a boot id", { ...TOLD, held: { ...HELD, lease: { ...LEASE, bootId: null } } }],
    ["an unknown policy", { ...TOLD, held: { ...HELD, policy: "none" } }],
    ["no lease view", { ...TOLD, held: null }],
    ["an invalid data directory", { ...TOLD, dataDirectory: 5 }],
    ["an unknown kind", { kind: "kill" }],
    ["a list", []],
  ];

  // Spec: GUARD-2
  test.each(broken)("with %s", (_, line) => {
    expect(() => new GuardianMessageReader().push(`${JSON.stringify(line)}\n`)).toThrow(/^not an? |^no such line/);
  });

  test("if it exceeds the length limit", () => {
    const reader = new GuardianMessageReader();
    expect(() => {
      for (let length = 0; length <= 65_536; length += 1_024) reader.push("x".repeat(1_024));
    }).toThrow("a line is too long");
  });
});
