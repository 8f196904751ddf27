/** Polls of released agents are understood, and what those agents accept as a reply is known. */
import { describe, expect, test } from "vitest";
import { readExchanges, PREVIOUS, replySchema } from "../../fixtures/released/read.ts";
import { zPoll } from "#shared/domain/wire/poll.ts";

describe.each(PREVIOUS)("the released version %s", (version) => {
  const exchanges = readExchanges(version);

  test("every recorded poll is parsed without losing a field", () => {
    for (const { poll } of exchanges) expect(zPoll.parse(poll)).toMatchObject(poll);
  });

  test("its agents accept the recorded replies, but reject a reply with an unknown field, command or policy", () => {
    const schema = replySchema(version);
    const accepts = (reply: unknown): boolean => schema.safeParse(reply).success;
    for (const { reply } of exchanges) expect(accepts(reply)).toBe(true);
    const reply = exchanges.find((exchange) => exchange.reply.lease !== null)?.reply;
    expect(accepts({ ...reply, news: 1 })).toBe(false);
    expect(accepts({ ...reply, lease: { ...reply?.lease, news: 1 } })).toBe(false);
    expect(accepts({ ...reply, commands: [{ kind: "news", id: "1", op: 1, epoch: 1, deadlineMs: 1 }] })).toBe(false);
    expect(accepts({ ...reply, policy: "news" })).toBe(false);
  });
});
