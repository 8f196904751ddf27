/** `rex config` on MariaDB. */
import { MARIADB } from "../../support/harness/mariadb.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(MARIADB);
