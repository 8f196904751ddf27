import { describe } from "vitest";
import { composeFiles, oneMachine, production } from "./compose.ts";

composeFiles();
describe("compose.yaml with postgres", () => {
  oneMachine("postgres");
});
production();
