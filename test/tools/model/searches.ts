/**
 * The bounds within which each model is searched. One search with everything at once would not end, so each combines
 * a few mechanisms. A rule is removed in a search that is just large enough to show why it is needed.
 */
import type { ModelName } from "./source.ts";

export interface Search {
  /** The small searches run in the gate, and the large ones in a shard. */
  size: "small" | "large";
  about: string;
  /** Those that differ from the defaults at the top of the model. */
  bounds: Record<string, number>;
  /** States that must be reachable. */
  goals?: string[];
  /** Removing any one of these rules must violate a guarantee. */
  needs?: string[];
  /** Each key is a rule that can be removed without a violation, unless the rule in its value is removed too. */
  secondGuards?: Record<string, string>;
}

export const SEARCHES: Record<ModelName, Search[]> = {
  lease: [
    {
      size: "small",
      about: "one failover, with promises and a clock that jumps",
      bounds: { hasClockJumps: 1 },
      goals: ["seekFailover", "seekWriteOnPromises"],
      needs: [
        "fencesAtLeaseEnd",
        "waitsForFence",
        "waitsForMargin",
        "needsWitness",
        "waitsAgainAfterRestart",
        "grantsOnlyInReign",
        "leaseCountsFromSending",
        "releasesAfterStop",
        "needsAllPromises",
        "promiseCountsFromAsking",
        "keepsPromise",
        "storesPromise",
      ],
    },
    {
      size: "small",
      about: "two failovers in a pair",
      bounds: { members: 2, epochs: 3 },
      needs: ["opensOnlyWithLease", "staysReleased", "remembersTimeout"],
    },
    {
      size: "small",
      about: "a member leaves the electorate and returns",
      bounds: { listChanges: 2 },
      goals: ["seekAddedWinner"],
      needs: ["electsOnlyConfirmed", "waitsAgainAfterConfirming", "keepsListAfterTimeout"],
    },
    {
      size: "small",
      about: "no wait for a fence behind a firewall, and none after a reboot",
      bounds: { members: 2, hasFirewall: 1, hasReboots: 1 },
      goals: ["seekFailover", "seekWriteOnPromises"],
      needs: ["firewallEndsWithLease", "needsSameMachine"],
    },
    { size: "small", about: "a primary without a firewall", bounds: { members: 2 }, needs: ["needsReportedFirewall"] },
    {
      size: "small",
      about: "long promises",
      bounds: { members: 2, longExtra: 2 },
      goals: ["seekLongPromise"],
      needs: ["returnsOnlyNewest", "ignoresOvertakenPromise", "bindsAfterReturn"],
    },
    {
      size: "small",
      about: "reads through a connector, with revocation",
      bounds: { members: 2, hasConnector: 1, hasRevocation: 1 },
      goals: ["seekReadOnPromises"],
      needs: [
        "proofEndsWithLease",
        "capsInheritedProof",
        "proofCountsFromAsking",
        "checksEachChunk",
        "agentProofEndsWithLease",
        "revokesAfterLease",
        "shutsFormerPrimary",
      ],
      secondGuards: { neverRevivesLease: "refusesOldPrimary", refusesOldPrimary: "neverRevivesLease" },
    },
    { size: "large", about: "two failovers among three members", bounds: { epochs: 3 } },
    { size: "large", about: "a longer lease, with a change of the electorate", bounds: { ttl: 2, listChanges: 1 } },
    {
      size: "large",
      about: "two failovers, with a firewall and reboots",
      bounds: { epochs: 3, hasFirewall: 1, hasReboots: 1 },
    },
    { size: "large", about: "long promises of two replicas", bounds: { longExtra: 1 } },
    { size: "large", about: "reads, with three members", bounds: { hasConnector: 1, hasRevocation: 1 } },
  ],
  release: [
    {
      size: "small",
      about: "a release, and two successors",
      bounds: {},
      goals: ["seekPromptSuccessor", "seekPromptStart"],
      needs: [
        "holdsBackStart",
        "holdsBackInElections",
        "holdsBackPromotion",
        "needsLaterEpoch",
        "remembersStart",
        "needsCurrentReport",
        "countsAgentRoutes",
        "assumesEarlierRoutes",
        "agentWaitsToStart",
        "provesOnlyAfterOwnNonce",
        "ignoresOlderRoutes",
      ],
    },
    { size: "large", about: "longer proofs", bounds: { ttl: 2 } },
  ],
  sync: [
    {
      size: "small",
      about: "two failovers, with a late poll",
      bounds: { epochs: 3, hasLatePoll: 1 },
      goals: ["seekFailover", "seekRevocation"],
      needs: [
        "needsReadQuorum",
        "dropsOnlyOnFreshPoll",
        "opensWithSet",
        "needsFreshPosition",
        "electsMostAdvanced",
        "refusesOldOperation",
        "refusesOldEpoch",
      ],
    },
    {
      size: "small",
      about: "a change of the sync set",
      bounds: { setChanges: 1 },
      needs: ["keepsOlderSets", "coversOnlyWithLog", "refusesOlderSet"],
      secondGuards: { revokesEverySet: "needsReadQuorum" },
    },
    {
      size: "small",
      about: "a change from a set that needs both replicas",
      bounds: { setChanges: 1, firstK: 2 },
      needs: ["storesSetFirst"],
    },
    {
      size: "small",
      about: "a suspicion that is called off",
      bounds: { falseAlarms: 1, hasLatePoll: 1 },
      needs: ["needsThisFreeze"],
    },
    {
      size: "large",
      about: "two failovers, with a change of the sync set",
      bounds: { epochs: 3, setChanges: 1, hasLatePoll: 1 },
    },
    { size: "large", about: "two writes, and two changes of the sync set", bounds: { writes: 2, setChanges: 2 } },
    {
      size: "large",
      about: "two failovers, when both replicas must acknowledge",
      bounds: { epochs: 3, writes: 2, firstK: 2 },
    },
  ],
  alone: [
    {
      size: "small",
      about: "local epochs beside elections, in a pair",
      bounds: { members: 2 },
      goals: ["seekResumption", "seekFailoverAfterIt", "seekReplacedElection"],
      needs: [
        "bindsAgainstRelease",
        "bindsUntilRecorded",
        "refusesAfterElection",
        "replacesOnlyRenounced",
        "refusesWitnessedEpoch",
      ],
    },
    {
      size: "small",
      about: "a member outside the electorate",
      bounds: { hasOutsider: 1 },
      needs: ["asksAllMembers", "keepsAskingAll"],
    },
    { size: "small", about: "a member that joins", bounds: { hasNewcomer: 1 }, needs: ["electsOnlyKnown"] },
    {
      size: "small",
      about: "an old image of the primary's disk",
      bounds: { members: 2, hasOldImage: 1 },
      needs: ["comparesLogs", "needsWholeLog"],
    },
    { size: "large", about: "four epochs and an old image", bounds: { members: 2, epochs: 4, hasOldImage: 1 } },
  ],
  degrade: [
    {
      size: "small",
      about: "the coordinator or an operator lets commits go on",
      bounds: {},
      goals: ["seekLosslessFailover", "seekAcceptedLoss", "seekFetchedLog", "seekProtectionAfterRelease"],
      needs: [
        "refusesInDoubt",
        "needsWholeLog",
        "lowersForPoll",
        "storesLoweredSet",
        "countsUntilCaughtUp",
        "needsOrder",
        "waitsForSilence",
        "suspectsRelease",
        "reportsUntilHeard",
      ],
    },
  ],
  takeover: [
    {
      size: "small",
      about: "one takeover",
      bounds: {},
      goals: ["seekTakeover", "seekWriteOnPromises", "seekRestoration"],
      needs: ["takesHigherNumber", "awaitsPrimary", "awaitsElectorate", "waitsAgainAfterTakeover", "checksVouchers"],
    },
    {
      size: "small",
      about: "a slow reply, without promises",
      bounds: { ttl: 1, hasSlowReply: 1 },
      needs: ["obeysOnlyHighest"],
    },
    {
      size: "small",
      about: "a change of the electorate, without promises",
      bounds: { ttl: 1, listChanges: 1 },
      needs: ["stepsDown", "awaitsAllAfterRelease"],
    },
    { size: "large", about: "a slow reply", bounds: { hasSlowReply: 1 } },
    { size: "large", about: "a change of the electorate", bounds: { listChanges: 1 } },
    {
      size: "large",
      about: "a takeover and its reversal, without copies or promises",
      bounds: { takeovers: 2, listChanges: 1, hasLink: 0, ttl: 1 },
      needs: ["awaitsPrimarysList"],
    },
    {
      size: "large",
      about: "a takeover and its reversal, with two changes of the electorate, after a calm start",
      bounds: { takeovers: 2, listChanges: 2, hasLink: 0, startsCalm: 1 },
      needs: ["distrustsRestoredList"],
    },
  ],
};
