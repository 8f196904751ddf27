/** What in a data directory belongs to the host, and is carried over by a rebuild. */
import {
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { operatorArguments } from "../../../../../agent/engine/postgres/files/operator-arguments.ts";
import {
  configurationFiles,
  keepConfiguration,
  restoreConfiguration,
} from "../../../../../agent/engine/postgres/rebuild/files.ts";
import { listMountsUnder } from "../../../../../agent/engine/postgres/rebuild/parts.ts";

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-host-files-"));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

function write(path: string, text = path): string {
  const whole = join(directory, path);
  mkdirSync(dirname(whole), { recursive: true });
  writeFileSync(whole, text);
  return whole;
}

test("a rebuilt server gets its own host's configuration files, including subdirectories, in place of the clone source's", async () => {
  write("old/postgresql.conf", "include 'tuning'\ninclude_dir 'conf.d'\nssl_cert_file = 'tls/certificate'\n");
  const own = ["conf.d/10-host.conf", "postgresql.auto.conf", "tls/certificate", "tls/server.key", "tuning"];
  for (const path of own) write(`old/${path}`);
  for (const path of ["base/1/1.conf", "global/pg_control", "log/a.conf", "PG_VERSION", "notes"]) write(`old/${path}`);
  write("old/postmaster.opts", 'postgres "-D" "x"\n');
  symlinkSync("/etc/shared", join(directory, "old", "shared"));
  symlinkSync(directory, join(directory, "old", "pg_wal"));
  const expected = [...own, "postgresql.conf", "postmaster.opts", "shared"].toSorted();
  expect(configurationFiles(join(directory, "old")).toSorted()).toEqual(expected);

  for (const path of ["postgresql.conf", "conf.d/20-source.conf", "conf.d/10-host.conf", "base/1/1", "shared/x"])
    write(`new/${path}`, "the source's");
  mkdirSync(join(directory, "kept"));
  await keepConfiguration(join(directory, "old"), join(directory, "kept"));
  await restoreConfiguration(join(directory, "kept"), join(directory, "new"));
  expect(configurationFiles(join(directory, "new")).toSorted()).toEqual(expected);
  expect(readFileSync(join(directory, "new", "conf.d/10-host.conf"), "utf8")).toBe("old/conf.d/10-host.conf");
  expect(readlinkSync(join(directory, "new", "shared"))).toBe("/etc/shared");
  expect(lstatSync(join(directory, "new", "base/1/1")).isFile()).toBe(true);
});

test("files that pg_hba.conf includes or names with @ count among the host's configuration files", () => {
  write("old/pg_hba.conf", 'host all clerk,@admins ::1/128 md5 # @unused\r\ninclude "rules/more"\r\n');
  write("old/rules/more", "host @databases all ::1/128 md5");
  for (const path of ["admins", "rules/databases", "unused"]) write(`old/${path}`);
  const expected = ["admins", "pg_hba.conf", "rules/databases", "rules/more"];
  expect(configurationFiles(join(directory, "old")).toSorted()).toEqual(expected);
});

test("mount points are found at a directory and below it", () => {
  expect(listMountsUnder("/proc")).toContain("/proc");
  expect(listMountsUnder(directory)).toEqual([]);
});

function startedWith(...words: string[]): string[] {
  write("data/postmaster.opts", `/usr/bin/postgres ${words.map((word) => `"${word}"`).join(" ")}\n`);
  return operatorArguments({ dataDirectory: join(directory, "data") });
}

test("when the agent starts PostgreSQL after Patroni, it drops those of Patroni's command-line options that postgresql.conf also sets", () => {
  const passed = ["--max_connections=100", "--wal_level=replica", "--cluster_name=alpha"];
  write("data/postgresql.conf", "max_connections = '200'\nwal_level = 'replica'\n");
  expect(startedWith(...passed)).toHaveLength(6);
  write("data/patroni.dynamic.json", "{}");
  expect(startedWith(...passed)).toEqual(["-c", "cluster_name=alpha"]);
});

test("the agent starts PostgreSQL with the command-line options that the operator gave at the previous start", () => {
  expect(operatorArguments({ dataDirectory: join(directory, "data") })).toEqual([]);
  const data = join(directory, "data");
  expect(startedWith("-D", data, "-p", "5433", "-N", "50", "--work-mem=4MB", "-i", "-c", "port=1")).toEqual([
    "-N",
    "50",
    "-i",
    "-c",
    "work_mem=4MB",
  ]);
  expect(startedWith("-k", "/a b")).toEqual(["-c", "unix_socket_directories=/a b"]);
});

test("the agent does not reuse command-line options that an agent or pg_upgrade added to PostgreSQL's previous start", () => {
  const command = 'restore_command=cp "/a/%f" "%p" -c fsync=off';
  expect(startedWith("-D", "x", "-p", "1", "-k", "/own", "-c", "recovery_target=", "-c", command)).toEqual([]);
  expect(startedWith("-b", "-c", "fsync=off", "-c", "synchronous_commit=off")).toEqual([]);
});

test("a server started with an external configuration keeps its config_file and hba_file, if they exist", () => {
  const [file, rules] = [write("etc/postgresql.conf", "port = 1\n"), write("etc/pg_hba.conf")];
  const found = ["-c", `config_file=${file}`, "-c", `hba_file=${rules}`];
  expect(startedWith("-D", join(directory, "etc"))).toEqual(found);
  expect(startedWith("-D", join(directory, "data"), ...found)).toEqual(found);
  rmSync(join(directory, "etc"), { recursive: true });
  expect(startedWith("-D", join(directory, "data"), ...found)).toEqual([]);
});
