import { MYSQL } from "../../support/harness/mysql.ts";
import { testAlone } from "./cases.ts";

testAlone(MYSQL);
