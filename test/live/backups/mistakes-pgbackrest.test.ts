import { testMistakes } from "./mistakes.ts";

testMistakes("pgbackrest");
