/** Every guarantee, attacked on MariaDB. */
import { MARIADB } from "../../harness/mariadb.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(MARIADB);
