/** The table of all engines, for tests and tools that take the engine as a parameter. */
import type { EngineName } from "#shared/domain/position.ts";
import { type Database, POSTGRES } from "./database.ts";
import { MARIADB } from "./mariadb.ts";
import { MYSQL } from "./mysql.ts";

export const DATABASES: Record<EngineName, Database> = { postgres: POSTGRES, mariadb: MARIADB, mysql: MYSQL };

export const ALL_DATABASES: readonly Database[] = Object.values(DATABASES);
