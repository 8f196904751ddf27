/**
 * What an agent knows of its peers outlives it; a file that cannot be used costs no more than what it would have saved.
 * Spec: NET-3
 */
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import type { Reply } from "#shared/domain/messages.ts";
import { AddressBook, withNewest, type AddressBookData } from "../../../../agent/member/peer/address-book.ts";
import { PeerChannel, type PeerChannelOptions } from "../../../../agent/member/peer/channel.ts";
import { KEY, REQUEST, ROUTE } from "./asking.ts";

const KNOWN: AddressBookData = {
  key: KEY,
  port: 7_432,
  peers: [{ host: "db2", endpoint: { host: "db2.example", port: 7_432 } }],
  writers: "db1",
};

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-peers-"));
});
const opened: PeerChannel[] = [];
afterEach(async () => {
  await Promise.all(opened.splice(0).map((channel) => channel.close()));
  rmSync(directory, { recursive: true, force: true });
});

function bookIn(place: string): { book: AddressBook; complaints: string[] } {
  const complaints: string[] = [];
  return { book: new AddressBook(place, (complaint) => complaints.push(complaint)), complaints };
}
const path = () => join(directory, "peers.json");

describe("the agent's file of its peers' addresses", () => {
  test("is empty at first, and then returns what was stored", () => {
    const { book, complaints } = bookIn(directory);
    expect(book.read()).toBeNull();
    book.write(KNOWN);
    expect(bookIn(directory).book.read()).toEqual(KNOWN);
    expect(complaints).toEqual([]);
  });

  test("is readable only by its owner, because it holds the key", () => {
    bookIn(directory).book.write(KNOWN);
    expect(statSync(path()).mode & 0o077).toBe(0);
  });

  test("is written only when something has changed", () => {
    bookIn(directory).book.write(KNOWN);
    const { book } = bookIn(directory);
    book.read();
    writeFileSync(path(), "somebody else's");
    book.write({ ...KNOWN });
    expect(readFileSync(path(), "utf8")).toBe("somebody else's");
    book.write({ ...KNOWN, writers: "db2" });
    expect(bookIn(directory).book.read()).toEqual({ ...KNOWN, writers: "db2" });
  });

  test.each([
    ["no JSON", "{"],
    ["of another format", JSON.stringify({ format: 3, ...KNOWN })],
    ["missing its key", JSON.stringify({ format: 1, ...KNOWN, key: "" })],
    ["stored with an invalid port", JSON.stringify({ format: 1, ...KNOWN, port: 0 })],
    ["stored with an invalid host", JSON.stringify({ format: 1, ...KNOWN, peers: [{ host: "", endpoint: {} }] })],
    ["empty", ""],
  ])("that is %s is ignored with one warning, and rewritten", (_, text) => {
    writeFileSync(path(), text);
    const { book, complaints } = bookIn(directory);
    expect(book.read()).toBeNull();
    expect(complaints).toEqual([expect.stringContaining(`${path()} cannot be read (damaged or of another format)`)]);
    book.write(KNOWN);
    expect(bookIn(directory).book.read()).toEqual(KNOWN);
  });

  test("that cannot be written causes one warning, and no error", () => {
    const { book, complaints } = bookIn(join(directory, "gone"));
    book.write(KNOWN);
    book.write(KNOWN);
    expect(complaints).toEqual([expect.stringContaining("cannot be written (ENOENT)")]);
  });

  test("lists the newest address first, and each host once", () => {
    const at = (host: string, port: number) => ({ host, endpoint: { host: `${host}.example`, port } });
    expect(withNewest([at("db3", 2)], [at("db2", 1), at("db3", 1)])).toEqual([at("db3", 2), at("db2", 1)]);
    const many = Array.from({ length: 300 }, (_, index) => at(`db${index}`, 1));
    expect(withNewest([at("app1", 1)], many)).toHaveLength(256);
  });
});

describe("an agent that starts while the coordinator is down", () => {
  async function open(self: string, parts: Partial<PeerChannelOptions> = {}): Promise<PeerChannel> {
    const { book } = bookIn(join(directory));
    const channel = await PeerChannel.open({
      self,
      host: "127.0.0.1",
      port: 0,
      onNudge: () => {},
      onFailure: () => {},
      ...(self === "db1" && { book }),
      ...parts,
    });
    opened.push(channel);
    return channel;
  }
  const said = (...named: [string, PeerChannel][]): Pick<Reply, "peers" | "peerKey" | "routes"> => ({
    peers: named.map(([host, { endpoint }]) => ({ host, endpoint })),
    peerKey: KEY,
    routes: [ROUTE],
  });

  test("asks for promises at the stored addresses of its peers", async () => {
    const two = await open("db2", { handlers: { onPromise: () => Promise.resolve(null) } });
    two.learn({ peers: [], peerKey: KEY });
    const before = await open("db1");
    before.learn(said(["db2", two]));
    await before.close();
    const after = await open("db1");
    expect(await new Promise((resolve) => after.askPromises(["db2"], REQUEST, resolve))).toBe("db2");
    expect(after.detours()).toHaveLength(1);
    expect(after.writers).toBe("db2");
  });

  test("listens on its previous port, and accepts peers with the stored key", async () => {
    const two = await open("db2");
    const before = await open("db1", { handlers: { onPromise: () => Promise.resolve(null) } });
    before.learn(said(["db2", two]));
    two.learn(said(["db1", before]));
    await before.close();
    const after = await open("db1", { handlers: { onPromise: () => Promise.resolve(null) } });
    expect(after.endpoint).toEqual(before.endpoint);
    const request = { ...REQUEST, holder: "db2" };
    expect(await new Promise((resolve) => two.askPromises(["db1"], request, resolve))).toBe("db1");
  });

  test("listens on another port if its previous one is in use", async () => {
    const before = await open("db1");
    before.learn(said());
    const after = await open("db1");
    expect(after.endpoint.port).not.toBe(before.endpoint.port);
  });

  test("asks no peer to poll at once (a nudge) until the coordinator has sent the list of peers", async () => {
    const two = await open("db2");
    let nudges = 0;
    const three = await open("db3", {
      onNudge: () => (nudges += 1),
      handlers: { onPromise: () => Promise.resolve(null) },
    });
    three.learn({ peers: [], peerKey: KEY });
    const before = await open("db1");
    before.learn(said(["db2", two], ["db3", three]));
    await before.close();
    const after = await open("db1");
    after.nudge(["db2", "db3"]);
    await new Promise((resolve) => after.askPromises(["db3"], REQUEST, resolve));
    expect(nudges).toBe(0);
  });
});
