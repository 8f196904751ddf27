import { MARIADB } from "../../support/harness/mariadb.ts";
import { testAlone } from "./cases.ts";

testAlone(MARIADB);
