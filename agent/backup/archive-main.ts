/**
 * The entry point of the archive process, which does all reading and writing in the binary log archive. It is bundled
 * separately.
 */
import { serve } from "./binlog/archive/serve.ts";
import { MARIADB_LOG } from "./mariadb/archive.ts";
import { MYSQL_LOG } from "./mysql/archive.ts";

void serve({ mariadb: MARIADB_LOG, mysql: MYSQL_LOG });
