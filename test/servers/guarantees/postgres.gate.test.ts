/** Every guarantee, attacked on PostgreSQL. */
import { POSTGRES } from "../../support/harness/database.ts";
import { attackGuarantees } from "./attacks.ts";

attackGuarantees(POSTGRES);
