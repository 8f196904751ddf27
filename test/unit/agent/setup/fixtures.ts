/** Hosts that are only files: what packages lay out, under a root of their own. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import type { ProgramResult, Host } from "../../../../agent/tools/setup/host.ts";

export interface FileHost extends Host {
  /** What was run, a line each. */
  ran: string[];
  /** What was said to whoever typed the command. */
  said: string[];
  put: (path: string, text: string) => void;
  remove: () => void;
}

/** `answers`: what a program says, by the beginning of its command line; every other one is not installed. */
export function fileHost(answers: Record<string, string> = {}, more: Partial<Host> = {}): FileHost {
  const root = mkdtempSync(join(tmpdir(), "interrex-host-"));
  const ran: string[] = [];
  const said: string[] = [];
  const run = async (program: string, args: readonly string[]): Promise<ProgramResult> => {
    const line = [program, ...args].join(" ");
    ran.push(line);
    const known = Object.entries(answers).find(([beginning]) => line.startsWith(beginning));
    return known ? { status: 0, stdout: known[1], stderr: "" } : { status: null, stdout: "", stderr: "not installed" };
  };
  const put = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  };
  return {
    root,
    configuration: join(root, "etc/interrex"),
    state: join(root, "var/lib/interrex"),
    lockFile: `${root}.lock`,
    units: join(root, "etc/systemd/system"),
    packagedUnits: ["/usr/local/lib/systemd/system", "/usr/lib/systemd/system"],
    // Any program that only root can change.
    node: "/bin/sh",
    rex: "/bin/sh",
    isRoot: true,
    hasSystemd: false,
    startTimeoutMs: 0,
    run,
    check: async () => [],
    write: (text) => void said.push(text),
    writeError: (text) => void said.push(text),
    ran,
    said,
    put,
    remove: () => {
      rmSync(root, { recursive: true });
      rmSync(`${root}.lock`, { force: true });
    },
    ...more,
  };
}

/** As the packages of the PostgreSQL project lay their version 15 out on Red Hat's systems. */
export function layOutRedHat(host: FileHost): void {
  const data = "/var/lib/pgsql/15/data";
  host.put(`${data}/PG_VERSION`, "15\n");
  host.put(
    `${data}/postgresql.conf`,
    "listen_addresses = '*'\nport = 5433\n#unix_socket_directories = '/run/postgresql'\n",
  );
  host.put(
    `${data}/postgresql.auto.conf`,
    "primary_conninfo = 'host=10.0.0.12 user=streamer passfile=/var/lib/pgsql/.pgpass'\n",
  );
  for (const program of ["postgres", "pg_basebackup"]) host.put(`/usr/pgsql-15/bin/${program}`, "");
  host.put(
    "/usr/lib/systemd/system/postgresql-15.service",
    [
      "[Unit]",
      "Description=PostgreSQL 15 database server",
      "[Service]",
      "Type=notify",
      "User=postgres",
      `Environment=PGDATA=${data}/`,
      "ExecStart=/usr/pgsql-15/bin/postgres -D ${PGDATA}",
      "KillMode=mixed",
      "KillSignal=SIGINT",
      "[Install]",
      "WantedBy=multi-user.target",
      "",
    ].join("\n"),
  );
}
