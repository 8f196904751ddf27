/** What setup finds on a host, by its packages' files alone. */
import { afterEach, describe, expect, test } from "vitest";
import { findAddresses, ownAddresses, parseSocketTable } from "../../../../agent/tools/setup/address.ts";
import { chooseServer, findServers, getSoftware } from "../../../../agent/tools/setup/software.ts";
import { parseClusters } from "../../../../agent/tools/setup/postgres/find.ts";
import { replicationTasks } from "../../../../agent/tools/setup/postgres/requirements.ts";
import type { FoundServer, ServerFacts } from "../../../../agent/tools/setup/server.ts";
import { fileHost, layOutRedHat, type FileHost } from "./fixtures.ts";
import { SetupError } from "../../../../agent/os/file-changes.ts";
import { findNetwork } from "../../../../agent/os/networks.ts";

let host: FileHost | null = null;
afterEach(() => {
  host?.remove();
  host = null;
});

const CLUSTERS = `15  main    5432 online          postgres /var/lib/postgresql/15/main /var/log/postgresql/postgresql-15-main.log
15  reports 5433 down            postgres /srv/reports/               log/postgresql-%Y-%m-%d_%H%M%S.log
`;

describe("a server of Red Hat's packages that is down", () => {
  test("is found with its unit, and its settings are read from its files", async () => {
    host = fileHost({ id: "postgres\n" });
    layOutRedHat(host);
    const [server, ...more] = await findServers(host);
    expect(more).toEqual([]);
    expect(server).toMatchObject({
      dataDirectory: "/var/lib/pgsql/15/data",
      binDirectory: "/usr/pgsql-15/bin",
      starter: { kind: "unit", unit: "postgresql-15.service" },
    });
    const facts = await getSoftware(server!).facts(host, server!);
    expect(facts).toMatchObject({
      port: 5433,
      configFile: null,
      listenAddresses: "*",
      role: "down",
      replicationUser: { name: "streamer", from: "its primary_conninfo" },
      passwordFile: "/var/lib/pgsql/.pgpass",
    });
  });

  test("is found in the data directory that a unit drop-in sets", async () => {
    host = fileHost();
    layOutRedHat(host);
    host.put("/data/15/PG_VERSION", "15\n");
    host.put("/etc/systemd/system/postgresql-15.service.d/place.conf", "[Service]\nEnvironment=PGDATA=/data/15\n");
    expect((await findServers(host)).map(({ dataDirectory }) => dataDirectory)).toEqual(["/data/15"]);
  });
});

describe("several PostgreSQL clusters of Debian's package on one host", () => {
  test("are distinguished, each with a log file that the agent can use", () => {
    expect(parseClusters(CLUSTERS).map(({ name, dataDirectory, logFile }) => [name, dataDirectory, logFile])).toEqual([
      ["15/main", "/var/lib/postgresql/15/main", "/var/log/postgresql/postgresql-15-main.log"],
      ["15/reports", "/srv/reports", "/var/log/postgresql/postgresql-15-reports.log"],
    ]);
  });

  test("are listed with the option that selects each, unless only one runs or one was named", () => {
    const files = (host = fileHost());
    const servers = parseClusters(CLUSTERS);
    const choose = (words: object, from = servers) => chooseServer(files, from, words, null)?.name;
    expect(() => choose({})).toThrow(/--cluster 15\/main .*\n.*--cluster 15\/reports/);
    expect(() => choose({ cluster: "16/main" })).toThrow(SetupError);
    expect(choose({ cluster: "15-reports" })).toBe("15/reports");
    expect(choose({ dataDirectory: "/srv/reports/" })).toBe("15/reports");
    expect(choose({}, [{ ...servers[0]!, mainProcess: 1 }, servers[1]!])).toBe("15/main");
  });

  test("are ignored on a host that gets only a connector", () => {
    const files = (host = fileHost());
    expect(chooseServer(files, parseClusters(CLUSTERS), { isWithoutServer: true }, null)).toBeNull();
    expect(chooseServer(files, [], { connectorPort: 6432 }, null)).toBeNull();
    expect(() => chooseServer(files, [], {}, null)).toThrow("--connector-port");
  });
});

describe("setup's detection of the host's own address", () => {
  /** One line of the kernel's table: 10.0.0.11:5432 speaks with 10.0.0.12:40000. */
  const LINKS = "   0: 0B00000A:1538 0C00000A:9C40 01 00000000:00000000 00:00000000 00000000 105 0 1 1\n";
  const OWN = ["10.0.0.11", "192.168.1.1"];
  const INTERFACES = {
    lo: [face("127.0.0.1", 8, true)],
    eth0: [face("10.0.0.11", 22), face("2001:db8:1:2ff::11", 55), face("fd00::1", 64)],
    eth1: [face("10.0.0.12", 32)],
    docker0: [face("172.17.0.1", 16)],
  };

  test("chooses, on a primary, the address to which the replicas connect", () => {
    const primary = { port: 5432, role: "primary", replicas: [{ role: "r", address: "10.0.0.12", port: 40_000 }] };
    expect(findAddresses(primary as unknown as ServerFacts, parseSocketTable(LINKS), OWN)).toEqual([
      { address: "10.0.0.11", from: "where its replicas reach it" },
    ]);
  });

  test("chooses, on a replica, the address from which it connects to its primary", () => {
    const replica = { port: 5433, role: "replica", upstream: { host: "10.0.0.12", port: 40_000 }, replicas: [] };
    const [found] = findAddresses(replica as unknown as ServerFacts, parseSocketTable(LINKS), OWN);
    expect(found?.from).toBe("where its primary sees it");
  });

  test("leaves the choice to the operator if no connection reveals the address", () => {
    expect(findAddresses(null, [], OWN).map(({ address }) => address)).toEqual(OWN);
  });

  test("never chooses a container interface, and finds the address's subnet for use in a pg_hba.conf rule", () => {
    expect(ownAddresses(INTERFACES)).toEqual(["10.0.0.11", "10.0.0.12"]);
    expect(findNetwork("10.0.0.11", INTERFACES)).toBe("10.0.0.0/22");
    expect(findNetwork("2001:db8:1:2ff::11", INTERFACES)).toBe("2001:db8:1:200::/55");
    expect(findNetwork("fd00::1", INTERFACES)).toBe("fd00::/64");
  });

  test.each(["db1.example.com", "10.9.9.9", "10.0.0.12"])("finds no usable subnet if the address is %s", (address) => {
    expect(findNetwork(address, INTERFACES)).toBeNull();
  });

  test("makes setup ask for one pg_hba.conf rule for each other host, if no usable subnet is found", () => {
    const facts = {
      role: "primary",
      replicationUser: { name: "streamer", from: "" },
      listenAddresses: "*",
      rules: { file: "/etc/pg_hba.conf", roles: [], askPassword: false },
      queryError: null,
    };
    const found = { server: { dataDirectory: "/data" }, facts } as unknown as FoundServer;
    const [task, ...more] = replicationTasks(found, { host: "db1.example.com" }, []);
    expect(more).toEqual([]);
    expect(task?.why).toContain("once for each other host");
    expect(task?.lines[0]).toBe("host replication streamer ADDRESS/32 scram-sha-256");
  });

  function face(address: string, bits: number, internal = false) {
    const more = { address, netmask: "", mac: "", internal, cidr: `${address}/${bits}` };
    return address.includes(":")
      ? { ...more, family: "IPv6" as const, scopeid: 0 }
      : { ...more, family: "IPv4" as const };
  }
});
