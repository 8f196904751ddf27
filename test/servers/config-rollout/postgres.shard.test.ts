/** `rex config` on PostgreSQL. */
import { POSTGRES } from "../../support/harness/database.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(POSTGRES);
