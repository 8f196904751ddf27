/** The entry of a bundle of its own: the process that works in the archive of a binary log. */
import { serve } from "./binlog/archive/serve.ts";
import { MARIADB_LOG } from "./mariadb/archive.ts";
import { MYSQL_LOG } from "./mysql/archive.ts";

void serve({ mariadb: MARIADB_LOG, mysql: MYSQL_LOG });
