/** Finds the PostgreSQL servers that this host's packages and systemd units define. */
import { existsSync, readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { listIfReadable } from "../../../os/files.ts";
import type { Host } from "../host.ts";
import type { LocalServer } from "../server.ts";
import { isEmptyDirectory, unitNames, unitText } from "../unit-files.ts";
import { SetupError, type Change, hostPath } from "../../../os/file-changes.ts";

export async function packagedServers(host: Host): Promise<LocalServer[]> {
  const { status, stdout } = await host.run("pg_lsclusters", ["--no-header"]);
  return [...(status === 0 ? parseClusters(stdout) : []), ...unitServers(host)];
}

/** Parses `pg_lsclusters`: version, name, port, status, owner, data directory and log, one cluster a line. */
export function parseClusters(text: string): LocalServer[] {
  return text.split("\n").flatMap((line) => {
    const [version, cluster, , , , dataDirectory, log = ""] = line.trim().split(/\s+/);
    if (!version || !cluster || !dataDirectory?.startsWith("/")) return [];
    const ownLog = `/var/log/postgresql/postgresql-${version}-${cluster}.log`;
    return [
      {
        engine: "postgres" as const,
        name: `${version}/${cluster}`,
        dataDirectory: resolve(dataDirectory),
        mainProcess: null,
        starter: {
          kind: "debian" as const,
          version,
          cluster,
          startFile: `/etc/postgresql/${version}/${cluster}/start.conf`,
          unit: `postgresql@${version}-${cluster}.service`,
        },
        binDirectory: `/usr/lib/postgresql/${version}/bin`,
        // A log name with a date pattern belongs to the server's logging collector, so Debian's default file is used
        // instead.
        logFile: /^\/[^%,]+$/.test(log) ? log : ownLog,
      },
    ];
  });
}

/** Finds servers whose unit sets PGDATA, as the units of Red Hat's packages do. */
function unitServers(host: Host): LocalServer[] {
  const units = unitNames(host).filter((name) => /^postgresql(-[\w.]+)?\.service$/.test(name));
  return units.flatMap((unit) => {
    const text = unitText(host, unit);
    const named = /.*^\s*Environment="?PGDATA=([^"\s]+)/ms.exec(text)?.[1];
    if (named === undefined || !existsSync(hostPath(host, join(named, "PG_VERSION")))) return [];
    const dataDirectory = resolve(named);
    const server: LocalServer = {
      engine: "postgres",
      name: dataDirectory,
      dataDirectory,
      mainProcess: null,
      starter: { kind: "unit", unit },
      binDirectory: findBinDirectory(host, dataDirectory),
      logFile: null,
    };
    return [server];
  });
}

/**
 * Describes a stopped server that belongs to no package, or an empty directory for a new one. Returns null if the
 * directory is neither.
 */
export function serverAt(host: Host, dataDirectory: string): LocalServer | null {
  if (!existsSync(hostPath(host, join(dataDirectory, "PG_VERSION"))) && !isEmptyDirectory(host, dataDirectory))
    return null;
  const binDirectory = findBinDirectory(host, dataDirectory);
  return {
    engine: "postgres",
    name: dataDirectory,
    dataDirectory,
    mainProcess: null,
    starter: { kind: "nobody" },
    binDirectory,
    logFile: null,
  };
}

/**
 * Finds the directory of the server's programs: the one in postmaster.opts, or else the one where packages install this
 * version.
 */
function findBinDirectory(host: Host, dataDirectory: string): string | null {
  const [version, options] = ["PG_VERSION", "postmaster.opts"].map((name) => {
    const path = hostPath(host, join(dataDirectory, name));
    return existsSync(path) ? readFileSync(path, "utf8") : "";
  });
  const started = /^\/\S+/.exec(options ?? "")?.[0];
  const major = (version ?? "").trim() || onlyVersion(host);
  const directories = [`/usr/lib/postgresql/${major}/bin`, `/usr/pgsql-${major}/bin`, "/usr/bin"];
  const all = started === undefined ? directories : [dirname(started), ...directories];
  return all.find((directory) => existsSync(hostPath(host, join(directory, "postgres")))) ?? null;
}

/**
 * Plans to create a cluster with Debian's `pg_createcluster`. Returns null without Debian's packages, or if several
 * versions are installed.
 */
export function createCluster(host: Host): Change | null {
  const version = onlyVersion(host);
  if (!existsSync(hostPath(host, `/usr/lib/postgresql/${version}/bin/initdb`))) return null;
  const args = [version, "main", "--start"];
  const apply = async (): Promise<void> => {
    const { status, stderr } = await host.run("pg_createcluster", args);
    if (status !== 0) throw new SetupError([`pg_createcluster: ${stderr.trim()}`]);
  };
  return { what: `pg_createcluster ${args.join(" ")}`, details: [], apply };
}

/** Returns the only installed major version, or an empty string if there is none or several. */
function onlyVersion(host: Host): string {
  const installed = [
    ...listIfReadable(hostPath(host, "/usr/lib/postgresql")),
    ...listIfReadable(hostPath(host, "/usr")).flatMap((name) => /^pgsql-(\d+)$/.exec(name)?.[1] ?? []),
  ];
  const [only = "", ...more] = new Set(installed);
  return more.length === 0 ? only : "";
}
