/** Starts the manual's examples, and the benchmark programs of the engines, with their drivers as Debian and npm have them. */
import { execFile } from "node:child_process";
import { appendFileSync, cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { OwnedChild } from "../../support/harness/child.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ROOT } from "../../support/runner/suites.ts";
import { Program, type ProgramOptions, THINK_MS, WAIT, WORKERS } from "./application.ts";

const PAGE = readFileSync(join(ROOT, "docs/operate/writing-applications.md"), "utf8");
const JDK = "/usr/lib/jvm/default-java/bin";
const JARS = ["HikariCP", "slf4j-api", "slf4j-simple", "postgresql", "mariadb-java-client"];

/** The page's blocks, by the `file=` after their language. */
export const EXAMPLES: ReadonlyMap<string, string> = new Map(
  [...PAGE.matchAll(/^```\w*(?: file=)?(.*)\n([^]*?)^```/gm)].map(([, name = "", text = ""]) => [name, text]),
);

export interface Site {
  tempdir: string;
  port: number;
  user: string;
  password: string;
}

/** A directory with all programs and examples. Only the port differs from the page. */
function prepare(name: string, { tempdir, port, user, password }: Site): Omit<ProgramOptions, "command"> {
  const directory = join(tempdir, name);
  cpSync(join(import.meta.dirname, "programs"), directory, { recursive: true });
  symlinkSync(join(ROOT, "node_modules"), join(directory, "node_modules"));
  for (const [file, text] of EXAMPLES) writeFileSync(join(directory, file), text.replace(/6432|3306/, String(port)));
  return { name, directory, environment: { DB_USER: user, DB_PASSWORD: password, PGPASSWORD: password } };
}

export async function hikari(site: Site, driver: "postgres" | "mariadb"): Promise<Program> {
  const { name, directory, environment } = prepare("HikariCP", site);
  const path = ["-cp", [".", ...JARS.map((jar) => `/usr/share/java/${jar}.jar`)].join(":")];
  const compiling = { cwd: directory, timeout: WAIT.deadlineMs };
  await promisify(execFile)(
    `${JDK}/javac`,
    ["-J-XX:TieredStopAtLevel=1", ...path, "Load.java", "Orders.java"],
    compiling,
  );
  // A connection that the pool replaces silently is a warning, and so counts as an error.
  const options = ["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];
  return new Program({
    name,
    directory,
    command: [`${JDK}/java`, ...options, ...path, "Load"],
    environment: { ...environment, DB_URL: readFileSync(join(directory, `${driver}.url`), "utf8").trim() },
  });
}

export function node(site: Site, driver: "pg" | "mysql2", name: string = driver): Program {
  return new Program({ ...prepare(name, site), command: [process.execPath, "load.mjs", `orders-${driver}.mjs`] });
}

export function psycopg(site: Site): Program {
  return new Program({ ...prepare("psycopg", site), command: ["/usr/bin/python3", "load.py"] });
}

/** With node-postgres as its client. */
export async function pgbouncer(site: Site): Promise<Program> {
  const { name, directory } = prepare("pgbouncer-itself", site);
  const [port = 0] = await fixedPorts(1);
  appendFileSync(join(directory, "pgbouncer.ini"), `listen_port = ${port}\nunix_socket_dir =\n`);
  writeFileSync(join(directory, "userlist.txt"), `"${site.user}" "${site.password}"\n`);
  const child = await OwnedChild.start({
    name,
    command: "/usr/sbin/pgbouncer",
    args: [...(process.getuid?.() === 0 ? ["--user=nobody"] : []), "pgbouncer.ini"],
    cwd: directory,
    logFile: join(directory, "pgbouncer.log"),
  });
  await until("pgbouncer listens", WAIT, () => child.logTail().includes("process up") || notYet(child.logTail()));
  return node({ ...site, port }, "pg", "pgbouncer");
}

export function pgbench(site: Site, binDirectory: string): Program {
  const how = `--no-vacuum --protocol=prepared --client=${WORKERS} --time=86400 --file=pgbench.sql -Dn=0 -Dthink_ms=${THINK_MS}`;
  const where = `host=127.0.0.1 port=${site.port} user=${site.user} dbname=app`;
  return new Program({
    ...prepare("pgbench", site),
    command: [join(binDirectory, "pgbench"), ...how.split(" "), where],
    // As when its time is over.
    stopSignal: "SIGALRM",
  });
}

export function sysbench(site: Site): Program {
  const { port, user, password } = site;
  // By default it repeats an event after some errors. No server sends this one.
  const login = { host: "127.0.0.1", port, user, password, db: "app", "ignore-errors": 1 };
  const options = Object.entries(login).map(([key, value]) => `--mysql-${key}=${value}`);
  return new Program({
    ...prepare("sysbench", site),
    command: ["sysbench", "./sysbench.lua", `--threads=${WORKERS}`, "--time=0", ...options, "run"],
  });
}
