import { testMistakes } from "./mistakes.ts";

testMistakes("pg_basebackup");
