/** The archive of MariaDB's binary log, compressed. */
import { MARIADB } from "../../support/harness/mariadb.ts";
import { tellArchiveStory } from "./binlog-archive.ts";

tellArchiveStory({
  database: MARIADB,
  engine: "mariadb",
  server: { backup_tool: "mariadb-backup", backup_compression: "zstd" },
  reader: "mariadb-binlog",
  unusual: (first, second) => [
    "XA START 'x'",
    `INSERT INTO orders VALUES (${first})`,
    "XA END 'x'",
    "XA PREPARE 'x'",
    "XA COMMIT 'x'",
    "SET SESSION gtid_seq_no = 1000",
    `INSERT INTO orders VALUES (${second})`,
  ],
});
