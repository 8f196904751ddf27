import { testMistakes } from "./mistakes.ts";

testMistakes("clone");
