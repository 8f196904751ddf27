import type { EngineName } from "#shared/domain/position.ts";
import type { StartSubject } from "./history.ts";

export const SUBJECTS: Partial<Record<EngineName, StartSubject>> = {};
