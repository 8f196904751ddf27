import { testMistakes } from "./mistakes.ts";

testMistakes("mariadb-backup");
