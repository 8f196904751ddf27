/** Every guarantee, attacked on MySQL. */
import { MYSQL } from "../../support/harness/mysql.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(MYSQL);
