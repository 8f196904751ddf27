/**
 * Completion for bash, zsh and fish, from the command table. It asks no coordinator, so it knows no names of members.
 *
 * Each script leaves out the options and their values, and makes a key of the other words before the cursor: their number, and the
 * words, as in `2/set/policy`. The first pattern that matches the key has the candidates.
 */
import type { CommandSpec, OptionSpec } from "../cli/commands/command.ts";
import { listCommands } from "../cli/commands/table.ts";
import { COMMON_OPTIONS } from "../cli/render/help.ts";

const COMMANDS = listCommands("command-line");
const MAX_OPERANDS = 4;
/** Stands for a member's name, and is the pattern for one. */
const ANY = "*";

type Rule = [pattern: string, candidates: string[]];

function operandRules(spec: CommandSpec, before: string[]): Rule[] {
  const next = before.length < MAX_OPERANDS ? spec.complete(before, [ANY]) : [];
  const words = next.filter((word) => word !== ANY);
  const keys = [spec.name, ...spec.aliases].map((name) => [before.length + 1, name, ...before].join("/"));
  const own = words.length === 0 ? [] : keys.map((key): Rule => [key, words]);
  return [...own, ...next.flatMap((word) => operandRules(spec, [...before, word]))];
}

const flagsOf = (options: readonly OptionSpec[]): string[] =>
  options.flatMap(({ flags }) => flags.match(/--[\w-]+/) ?? []);

const ALL_OPTIONS = [...COMMON_OPTIONS, ...COMMANDS.flatMap(({ options }) => options)];
const flagsWith = (value: RegExp): string[] => [
  ...new Set(flagsOf(ALL_OPTIONS.filter(({ flags }) => value.test(flags)))),
];
const WITH_PATH = flagsWith(/<.*(?:file|dir|path).*>/);
const WITH_VALUE = [...flagsWith(/</), "-e", "--execute"];
const COMMON = [...flagsOf(COMMON_OPTIONS), "--help"];

const OPERANDS: Rule[] = [
  ["0", COMMANDS.map(({ name }) => name)],
  ...COMMANDS.flatMap((spec) => operandRules(spec, [])),
];
/** By the command's name. */
const OPTIONS: Rule[] = [
  ...COMMANDS.filter(({ options }) => options.length > 0).flatMap(({ name, aliases, options }) =>
    [name, ...aliases].map((each): Rule => [each, [...new Set([...flagsOf(options), ...COMMON])]]),
  ),
  ["''", [...COMMON, "--execute", "--version"]],
  [ANY, COMMON],
];

const HEAD = "# Completion for rex, the console of Interrex. Generated from its table of commands.";

/** For bash and zsh: sets `found` from `before` (the words after `rex`) and `current`. Returns 1 where a path belongs. */
function candidatesInSh(): string {
  const cases = (rules: Rule[]) =>
    rules.map(([pattern, words]) => `      ${pattern}) found=(${words.join(" ")}) ;;`).join("\n");
  return `_rex_candidates() {
  local word option= name= key= count=0
  for word in "\${before[@]}"; do
    # bash makes three words of --option=value.
    if [[ $word == "=" ]]; then continue; fi
    if [[ -n $option ]]; then option=; continue; fi
    case $word in
      ${WITH_VALUE.join("|")}) option=$word ;;
      -*) ;;
      *) name=\${name:-$word} key=$key/$word count=$((count + 1)) ;;
    esac
  done
  case $option in
    ${WITH_PATH.join("|")}) return 1 ;;
    ?*) return 0 ;;
  esac
  if [[ $current == -* ]]; then
    case $name in
${cases(OPTIONS)}
    esac
  else
    case $count$key in
${cases(OPERANDS)}
    esac
  fi
}`;
}

export function bashCompletion(): string {
  return `${HEAD}
${candidatesInSh()}

_rex() {
  local current=$2 before=("\${COMP_WORDS[@]:1:COMP_CWORD-1}") found=()
  COMPREPLY=()
  if _rex_candidates; then
    mapfile -t COMPREPLY < <(compgen -W "\${found[*]}" -- "$current")
  else
    compopt -o default
  fi
}
complete -F _rex rex
`;
}

export function zshCompletion(): string {
  return `#compdef rex
${HEAD}
${candidatesInSh()}

local current=$PREFIX
local -a before found
before=("\${(@)words[2,CURRENT-1]}")
if _rex_candidates; then compadd -a found; else _files; fi
`;
}

export function fishCompletion(): string {
  const quoted = (pattern: string) => (pattern === "''" ? pattern : `'${pattern}'`);
  const cases = (rules: Rule[]) =>
    rules
      .map(([pattern, words]) => `      case ${quoted(pattern)}\n        printf '%s\\n' ${words.join(" ")}`)
      .join("\n");
  return `${HEAD}
function __rex_candidates
  set -l option ''
  set -l operands
  set -l current (commandline -ct)
  for word in (commandline -opc)[2..]
    if test -n "$option"
      set option ''
    else if contains -- $word ${WITH_VALUE.join(" ")}
      set option $word
    else if not string match -q -- '-*' $word
      set -a operands $word
    end
  end
  if contains -- "$option" ${WITH_PATH.join(" ")}
    __fish_complete_path "$current"
  else if test -n "$option"
    return
  else if string match -q -- '-*' "$current"
    switch "$operands[1]"
${cases(OPTIONS)}
    end
  else
    switch (string join / (count $operands) $operands)
${cases(OPERANDS)}
    end
  end
end
complete -c rex -f -a '(__rex_candidates)'
`;
}
