/** Join lines, as people paste them. */
import { expect, test } from "vitest";
import { redactSecrets } from "#shared/domain/secret-text.ts";
import { formatJoinLine, parseJoin, type Join } from "#shared/protocol/join.ts";

const JOIN: Join = {
  coordinator: "https://[fd00::1]:8787/interrex",
  fingerprint: "ab".repeat(32),
  dataservice: "alpha",
  host: "db1.example.com",
  token: `rex_agent_alpha_0123456789ab_${"c".repeat(64)}`,
};
const LINE = formatJoinLine(JOIN);

test.each([LINE, `db1  ${LINE}\r\n`, `\uFEFF"${LINE}",`, `${LINE}\n${LINE}\n`])(
  "a join line is found in pasted text (case %#)",
  (text) => {
    expect(parseJoin(text)).toEqual(JOIN);
  },
);

test("a join line is one word, may omit the certificate fingerprint, and is masked in output like a token", () => {
  const plain = { ...JOIN, coordinator: "http://10.0.0.1:8787", fingerprint: null };
  expect(parseJoin(formatJoinLine(plain))).toEqual(plain);
  expect(LINE).toMatch(/^rex_join_[\w-]+$/);
  expect(redactSecrets(`got ${LINE} here`)).toBe("got rex_join_... here");
});

test("a join line is refused if it is truncated, wrapped or changed at any position", () => {
  for (let at = "rex_join_".length; at < LINE.length - 1; at += 1) {
    const [head, tail] = [LINE.slice(0, at), LINE.slice(at + 1)];
    for (const text of [head, `${head}\n${LINE.slice(at)}`, `${head}${LINE[at] === "A" ? "B" : "A"}${tail}`]) {
      expect(parseJoin(text)).toEqual({ refusal: expect.stringContaining("cut off or damaged") });
    }
  }
});

test.each([
  ["", "there is no join line"],
  [JOIN.token, "this is a token"],
  [`db1 ${LINE}\ndb2 ${formatJoinLine({ ...JOIN, host: "db2" })}`, "there are 2 join lines"],
  [formatJoinLine({ ...JOIN, host: "../db1" }), "not made by `rex`"],
  [formatJoinLine({ ...JOIN, coordinator: "http://10.0.0.1" }), "not made by `rex`"],
])("text that is not one valid join line is refused with the reason (case %#)", (text, why) => {
  expect(parseJoin(text)).toEqual({ refusal: expect.stringContaining(why) });
});
