import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { findPackagedCluster, readEnvironment } from "../../../../../agent/engine/postgres/files/packaging.ts";
import { findSettingValue, readSettingsFiles } from "../../../../../agent/engine/postgres/files/setting-files.ts";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-packaging-"));
});
afterEach(() => rmSync(directory, { recursive: true }));

function write(path: string, ...lines: string[]): string {
  const whole = join(directory, path);
  mkdirSync(join(whole, ".."), { recursive: true });
  writeFileSync(whole, `${lines.join("\n")}\n`);
  return whole;
}

describe("a cluster of Debian's package", () => {
  const places = () => ({ clusters: join(directory, "etc"), common: join(directory, "common") });

  test("is found by its data directory, also through a symlink", () => {
    mkdirSync(join(directory, "data"));
    symlinkSync(join(directory, "data"), join(directory, "link"));
    write("etc/15/other/postgresql.conf", "data_directory = '/nowhere'");
    const configFile = write("etc/15/main/postgresql.conf", `data_directory = '${join(directory, "link")}'`);
    const found = { version: "15", name: "main", configFile };
    expect(findPackagedCluster(join(directory, "data"), places())).toEqual({ ...found, environmentFile: null });
    const common = write("common/environment");
    expect(findPackagedCluster(join(directory, "data"), places())).toEqual({ ...found, environmentFile: common });
    const environmentFile = write("etc/15/main/environment");
    expect(findPackagedCluster(join(directory, "data"), places())).toEqual({ ...found, environmentFile });
    expect(findPackagedCluster(directory, places())).toBeNull();
  });

  test("is not found if the package is not installed", () => {
    expect(findPackagedCluster(directory, places())).toBeNull();
  });

  test("gets its environment from its environment file", () => {
    const path = write("environment", "# a comment", "TZ = UTC", "Path='/a b:/c'  # more", "EMPTY = ''", "BAD = a b");
    expect(readEnvironment(path)).toEqual({ TZ: "UTC", Path: "/a b:/c", EMPTY: "" });
  });
});

describe("when the agent reads postgresql.conf and the files that it includes,", () => {
  test("the value that is read last wins", () => {
    write("conf.d/20-b.conf", "port = 3", "work_mem = 3");
    write("conf.d/10-a.conf", "port = 2", "include = '../more/more.conf'");
    write("conf.d/.hidden.conf", "port = 9");
    write("conf.d/README", "port = 9");
    write("more/more.conf", "fsync = off");
    const main = write(
      "postgresql.conf",
      "port = 1",
      "include_dir = 'conf.d'",
      "include_if_exists 'none'",
      "work_mem = 1",
    );
    const files = readSettingsFiles(main);
    expect(["port", "work_mem", "fsync", "nothing"].map((name) => findSettingValue(files, name))).toEqual([
      "3",
      "1",
      "off",
      null,
    ]);
    expect(readSettingsFiles(join(directory, "nowhere.conf"))).toEqual([]);
  });

  test("a file that includes itself causes no endless loop", () => {
    const main = write("postgresql.conf", "include 'postgresql.conf'", "port = 1");
    expect(findSettingValue(readSettingsFiles(main), "port")).toBe("1");
  });
});
