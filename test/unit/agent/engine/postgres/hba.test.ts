/** `pg_hba.conf` judged as the server judges it. */
import { expect, test } from "vitest";
import { findHbaRule, type HbaClient, type HbaRule } from "../../../../../agent/engine/postgres/check/hba.ts";

const STREAM: HbaClient = { address: "10.0.0.12", hasTls: true, user: "rep", database: null };
const SOCKET: HbaClient = { address: null, hasTls: false, user: "postgres", database: "postgres" };

/** As people write it: type, database, user, address/mask, method. */
function rules(...lines: string[]): HbaRule[] {
  return lines.map((line, index) => {
    const words = line.split(/\s+/);
    const [type = "", databases = "", users = ""] = words;
    const [address = null, netmask = null] = type === "local" ? [] : (words[3] ?? "").split("/");
    const method = words.at(-1) ?? "";
    const [databaseNames, userNames] = [databases.split(","), users.split(",")];
    const location = `hba:${index + 1}`;
    return {
      location,
      type,
      databases: databaseNames,
      users: userNames,
      address,
      netmask,
      method,
      options: [],
      error: null,
    };
  });
}

test.each([
  ["the database 'all' does not match a replication connection", ["host all all 0.0.0.0/0.0.0.0 trust"], STREAM, null],
  [
    "the first matching rule wins",
    ["host replication rep 10.0.0.0/255.255.255.0 reject", "host replication all all trust"],
    STREAM,
    "hba:1",
  ],
  ["another network", ["host replication rep 10.0.1.0/255.255.255.0 trust"], STREAM, null],
  ["TLS alone", ["hostnossl replication all all trust", "hostssl replication all all trust"], STREAM, "hba:2"],
  ["an IPv6 mask", ["host replication all fd00::/ffff:ffff:: md5"], { ...STREAM, address: "fd00:0:1::1" }, "hba:1"],
  ["the other address family", ["host replication all ::/:: md5"], STREAM, null],
  ["a host by its name", ["host replication all db2.example.com trust"], STREAM, "unsure"],
  ["a group of roles", ["host replication +replicas all trust"], STREAM, "unsure"],
  [
    "a replication rule does not match a database connection",
    ["local replication all trust", "local all all peer"],
    SOCKET,
    "hba:2",
  ],
  ["the keyword sameuser", ["local sameuser all peer"], SOCKET, "hba:1"],
  ["another role", ["local all anna,bert peer"], SOCKET, null],
])(
  "the agent works out which pg_hba.conf rule applies to a connection, in the case: %s",
  (_, lines, caller, expected) => {
    const found = findHbaRule(rules(...lines), caller);
    expect(typeof found === "string" ? found : (found?.location ?? null)).toBe(expected);
  },
);
