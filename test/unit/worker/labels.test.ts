/** What people call their tokens. */
import { expect } from "vitest";
import { zTokenCreated, zTokens } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import { ask, createService, refusedWith } from "./service.ts";

const TOKENS = "/v1/dataservices/alpha/tokens";

it.each([
  ["Jörg", "Jörg"],
  ["Jo\u0308rg", "Jörg"],
  ["Zoë O'Neill", "Zoë O'Neill"],
  ["Łukasz.Żak@example-1", "Łukasz.Żak@example-1"],
  ["田中", "田中"],
  ["प्रिया", "प्रिया"],
])("the token label %j is accepted and shown in full", async (label, shown) => {
  await createService();
  const response = await ask(TOKENS, { body: { kind: "operator", label } });
  const { id, token } = zTokenCreated.parse(await response.json());
  const { tokens } = zTokens.parse(await (await ask(TOKENS, { token })).json());
  expect(tokens.find((line) => line.id === id)?.label).toBe(shown);
});

it.each(["", " Jörg", "Jörg\n", "Jörg:admin", "J\u202Erg", "ö".repeat(65)])(
  "the token label %j is refused",
  async (label) => {
    await createService();
    const detail = await refusedWith(await ask(TOKENS, { body: { kind: "viewer", label } }), "invalid-request");
    expect(detail).toContain("must be 1 to 64 letters, digits and");
  },
);
