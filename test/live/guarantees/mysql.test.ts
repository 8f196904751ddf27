/** Every guarantee, attacked on MySQL. */
import { MYSQL } from "../../harness/mysql.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(MYSQL);
