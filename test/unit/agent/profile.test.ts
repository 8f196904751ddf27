/** What an agent lets out of its server's configuration, and how often. Spec: ALIKE-1 */
import { expect, test } from "vitest";
import type { RawProfile } from "../../../agent/engine/raw-profile.ts";
import { buildProfile, ProfileWatch } from "../../../agent/member/profile.ts";

const RULE = { type: "host", databases: ["all"], users: ["all"], address: "all", method: "ldap" };
const READING: RawProfile = {
  engine: "postgres",
  version: "180000",
  values: new Map([
    ["timezone", "UTC"],
    ["app.key", "hunter2"],
  ]),
  chosen: [],
  needed: [],
  rules: [{ ...RULE, options: ["ldapserver=directory", "ldapbindpasswd=hunter2"] }],
};

test("a secret in the server's settings or pg_hba.conf is reported only as a keyed hash", () => {
  const [first, same, other] = ["one", "one", "two"].map((key) => buildProfile(READING, key));
  expect(JSON.stringify(first)).not.toContain("hunter2");
  expect(first).toEqual(same);
  expect(first?.values["timezone"]).toBe("UTC");
  expect(first?.values["app.key"]).not.toBe(other?.values["app.key"]);
  expect(first?.rules[0]?.options).toEqual(["ldapserver=directory", expect.stringMatching(/^ldapbindpasswd=hmac:/)]);
});

/** Gives a watch its order, and resolves when it has news. */
function watching(reading: RawProfile) {
  return new Promise<ProfileWatch>((resolve) => {
    const watch = new ProfileWatch({ readProfile: async () => reading }, () => resolve(watch));
    watch.handleReply({ profile: { id: 7, digest: "" }, peerKey: "one" });
  });
}

test("the agent sends its server's settings to the coordinator once, and again only if the coordinator has lost them", async () => {
  const watch = await watching(READING);
  const hear = (digest: string) => watch.handleReply({ profile: { id: 7, digest }, peerKey: "one" });
  const { digest, profile } = watch.report();
  expect(profile).toEqual(buildProfile(READING, "one"));
  hear("");
  expect(watch.report()).toEqual({ id: 7, digest });
  hear(digest);
  expect(watch.report()).toEqual({ id: 7, digest });
  hear("");
  expect(watch.report()).toEqual({ id: 7, digest, profile });
});

test("if a server's settings would make the poll invalid, as with an overlong name, the agent reports a failure instead of the settings", async () => {
  const watch = await watching({ ...READING, values: new Map([["x".repeat(300), ""]]) });
  expect(watch.report()).toEqual({ id: 7, digest: "", failure: expect.any(String) });
});
