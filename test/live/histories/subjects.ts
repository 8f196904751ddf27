import type { EngineName } from "#shared/domain/position.ts";
import type { StartSubject } from "./history.ts";
import { startPostgres } from "./postgres/subject.ts";

export const SUBJECTS: Partial<Record<EngineName, StartSubject>> = { postgres: startPostgres };
