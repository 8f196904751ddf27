/** Every guarantee, attacked on MariaDB. */
import { MARIADB } from "../../support/harness/mariadb.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(MARIADB);
