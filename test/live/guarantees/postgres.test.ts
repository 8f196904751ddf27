/** Every guarantee, attacked on PostgreSQL. */
import { POSTGRES } from "../../harness/database.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(POSTGRES);
