import { expect, test } from "vitest";
import { DATA_FILES, listExternalPathOptions } from "../../../../../agent/engine/binlog/rebuild/outside.ts";
import type { BinlogOptions } from "../../../../../agent/engine/binlog/options.ts";
import { parseDefaults } from "../../../../../agent/engine/binlog/server/defaults.ts";

const outside = (options: string) =>
  listExternalPathOptions(parseDefaults(`${options} --port=3306 \n`), "/srv/my data");

// Spec: PROVISION-1
test.each([
  "--innodb_data_home_dir=/disk",
  "--innodb-data-home-dir=ib",
  "--innodb-data-home=/disk",
  "--loose-innodb_log_group_home_dir=../redo",
  "--innodb_undo_directory=/srv/my data/undo",
  "--innodb_data_home_dir= --innodb_data_file_path=ibdata1:12M;/disk/ibdata2:12M:autoextend",
  "--aria_log_dir_path=/disk",
  "--rocksdb_datadir=/disk",
])("%s is detected as placing data files outside the data directory", (options) => {
  expect(outside(options)).toHaveLength(1);
});

test.each([
  "--innodb_data_home_dir=/srv/my data/",
  "--innodb_data_home_dir=/disk --innodb-data-home-dir=./",
  "--innodb_data_home_dir= --innodb_data_file_path=/srv/my data/ibdata1:12M;ibdata2:12M:autoextend",
  "--rocksdb_datadir=./#rocksdb",
  "--innodb --innodb-doublewrite=1 --innodb-undo-tablespaces=3 --log-bin=/disk/binlog --tmpdir=/disk",
])("%s keeps the data files inside the data directory", (options) => {
  expect(outside(options)).toEqual([]);
});

// Spec: PROVISION-1
test("the check warns of a data directory that is a mount point, even if automatic rebuilds are off", () => {
  const check = (dataDirectory: string) =>
    DATA_FILES.evaluate({ options: { dataDirectory, rebuild: null } as BinlogOptions, defaults: new Map() });
  expect(check("/proc")).toMatchObject({ level: "warning", found: expect.stringContaining("mount point") as string });
  expect(check("/proc/self/fd")).toEqual([]);
});
