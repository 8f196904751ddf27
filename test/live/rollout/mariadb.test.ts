/** `rex config` on MariaDB. */
import { MARIADB } from "../../harness/mariadb.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(MARIADB);
