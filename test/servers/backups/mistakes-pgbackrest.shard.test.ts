import { testMistakes } from "./mistakes.ts";

// Only this one depends on the tool, which restores its backup twice.
testMistakes("pgbackrest", ["DROP DATABASE"]);
