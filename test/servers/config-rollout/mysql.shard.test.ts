/** `rex config` on MySQL. */
import { MYSQL } from "../../support/harness/mysql.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(MYSQL);
