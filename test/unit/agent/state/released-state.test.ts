/** The state directories of released agents are read whole by today's agent and by its guardian. */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { readStoredLeaseView } from "../../../../agent/guardian/guardian.ts";
import { AddressBook } from "../../../../agent/member/peer/address-book.ts";
import { StateFile } from "../../../../agent/member/state/state-file.ts";
import { RELEASED, releasedPath } from "../../../fixtures/released/read.ts";

type Content = Record<string, unknown>;

const ELECTORATE = { version: 1, members: ["db1", "db2", "db3"] };

/** What each directory shows. */
const SHOWN: [string, Partial<MemberDurable>][] = [
  ["primary", { epochSeen: 1, attempted: 1, opened: 1, ownEpoch: 1, released: 0, electorate: ELECTORATE }],
  ["promised", { attempted: 0, promise: expect.objectContaining({ holder: "db1", epoch: 1 }) as never }],
  ["shunned", { attempted: 1, released: 1, releaseCause: "lease-lost", lease: null }],
  ["rebuilding", { released: 1, releaseCause: "server-died", lease: null }],
  ["router", { founded: false, systemId: null }],
];

function contentOf(directory: string, file: string): Content {
  const { format, ...content } = JSON.parse(readFileSync(`${directory}/${file}`, "utf8")) as Content;
  // Since version 7, the address book of a host with a connector also has the routes for readers.
  expect(format).toBe(file === "peers.json" && "readers" in content ? 2 : 1);
  return content;
}

describe.each(RELEASED)("the agent's state files as written by version %s", (version) => {
  test.each(SHOWN)("the stored state '%s' is read completely", (name, shown) => {
    const directory = releasedPath(version, "agents", name);
    const [state, lease] = [contentOf(directory, "state.json"), contentOf(directory, "lease.json")];
    const durable = new StateFile(directory).read();
    // The second file is written more often: what both of them hold is newer there. What a version did not look for is not said.
    expect(durable).toEqual({ wroteOutsideReign: false, installation: null, ...state, ...lease });
    expect(durable).toMatchObject(shown);
    const { attempted, released, policy, policyVersion } = state;
    expect(readStoredLeaseView(directory)).toEqual({
      attempted,
      released,
      policy,
      policyVersion,
      lease: lease["lease"],
    });
  });

  test("the primary's stored lease and its list of synchronous replicas are read", () => {
    const durable = new StateFile(releasedPath(version, "agents", "primary")).read();
    expect(durable?.lease).toMatchObject({ epoch: 1, ttlMs: Number(version) < 5 ? 5_000 : 12_000 });
    expect(durable?.syncSet).toMatchObject({ k: 1, members: ["db2", "db3"] });
  });

  test.each(SHOWN)("the address book of the stored state '%s' is read", (name) => {
    const directory = releasedPath(version, "agents", name);
    const complaints: string[] = [];
    const known = new AddressBook(directory, (complaint) => complaints.push(complaint)).read();
    expect(complaints).toEqual([]);
    expect(known).toEqual(contentOf(directory, "peers.json"));
    expect(known?.peers).toHaveLength(3);
  });
});

test("version 1: an unfinished rebuild marks the data directory as damaged", () => {
  expect(new StateFile(releasedPath("1", "agents", "rebuilding")).read()?.isDamaged).toBe(true);
});
