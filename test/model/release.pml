/*
 * Why a connector never reads from a primary that has released its epoch and has been replaced. Read lease.pml first.
 *
 * After a timeout all proofs of connectors have run out, as lease.pml shows. After a release the successor opens at once,
 * while they still run. The old server never writes again, but it could answer reads. So either it stays stopped until no
 * connector can lead to it, or, if it runs already, the promotion waits for that.
 *
 *   G9  No read through a connector's port for writers is answered by a primary that has been replaced.
 *
 * This model follows db0, the primary of epoch 1, and one connector. Other members get the later epochs.
 */
#include "common.pml"

/* The bounds of a search. A proof lasts `ttl` ticks at most. lease.pml checks the margin for drift. */
byte epochs = 3, ttl = 1;
byte seekPromptSuccessor, seekPromptStart;

bool holdsBackStart = true; /* READ-5: A stopped former primary is not started while a connector may lead to it. */
bool holdsBackInElections = true; /* READ-5: That also holds if its successor's reign has ended meanwhile. */
bool holdsBackPromotion = true; /* READ-5: If the former primary may be running, the promotion waits instead. */
bool needsLaterEpoch = true; /* READ-5: A server that may have started is left only through a later epoch. */
bool remembersStart = true; /* READ-5: A server that was told to start does not count as stopped. */
bool needsCurrentReport = true; /* READ-5: Nor does one whose poll was sent before its last command had ended. */
bool countsAgentRoutes = true; /* READ-5: The proofs that the primary's agent has given count too. */
bool assumesEarlierRoutes = true; /* READ-5: A restarted coordinator assumes that it has just given a proof. */
bool agentWaitsToStart = true; /* READ-5: An agent that restarts waits before it starts such a server. */
bool provesOnlyAfterOwnNonce = true; /* DOOR-1: A poll from before the restart of the coordinator justifies no proof. */
bool ignoresOlderRoutes = true; /* DOOR-3: A connector ignores the routes of an epoch below the highest that it knows. */

/*
 * db0. Its agent restarts a server at once after some stops, such as a reboot, and leaves it stopped after the others.
 */
mtype = { OPEN, STOPPED, READ_ONLY };
mtype server = OPEN;
bit isLeftStopped, isStartPending, isCommandRunning;
/* How long a route that the agent has given may run, and its own wait before a start. */
byte routedLeft, startWait;

/*
 * The coordinator. It stores the first two lines.
 * `isReportCurrent` says that db0's poll was sent after its last command was stored, and lists none as running.
 */
byte epoch = 1;
bit isEnded, isPromotionSent, hasSuccessorLease, isStartOrdered;
bit isHeard = 1, isReportedStopped, isReportCurrent = 1;
byte provableLeft;               /* How long a proof would be that it gave now. */
byte admittedLeft, reportedRoutedLeft;   /* How long its own last proof may run, and the agent's. */
/* The route that the connector has confirmed, and whether it is later than that proof. */
byte confirmedEpoch; bit hasConfirmedLater;

/* The connector. Its next poll returns the nonce of the last reply, which `nonceEpoch` and `isNonceLater` stand for. */
byte routeEpoch = 1, proofLeft, nonceEpoch;
bit isAccepting, hasSession, isNonceLater;

/* Only the check reads this. */
bit isReplaced;

/* Each of these messages can be delayed or lost: a poll of db0, a route from its agent, and a poll of the connector. */
bit hasLatePoll, lateIsOpen, lateIsStopped, lateIsRouted, lateIsCurrent;
byte lateRouteLeft;
bit isLateRouteNewest;           /* The connector has had no reply to a poll that it sent after asking the agent. */
bit isConnectorPollOvertaken;    /* Its next poll was sent before it asked the agent. */

/* Whether db0's server is known to stay stopped. Spec: READ-5. Code: staysStopped. */
#define STAYS_STOPPED (isReportedStopped && isLeftStopped && (!isStartOrdered || !remembersStart) && \
  (isReportCurrent || !needsCurrentReport))
/*
 * Whether the connector may still lead to db0. One that knows a later epoch cannot. One that has only confirmed a later
 * reply opens no more sessions, which is enough while the server stays stopped. Spec: READ-5. Code: mayLeadTo.
 */
#define HAS_LEFT (hasConfirmedLater && (needsLaterEpoch -> STAYS_STOPPED : isReportedStopped))
#define MAY_LEAD (confirmedEpoch <= 1 && ((admittedLeft && !HAS_LEFT) || (countsAgentRoutes && reportedRoutedLeft)))

inline recordPoll(isStopped, isRouted, isCurrent) {
  isHeard = 1; isReportedStopped = isStopped; reportedRoutedLeft = (isRouted) * ttl; isReportCurrent = isCurrent
}

/* Spec: DOOR-1, DOOR-3. Code: acceptRoute. */
inline acceptProof(ticks, isNewest) {
  IF(routeEpoch == 1 || !ignoresOlderRoutes, routeEpoch = 1; proofLeft = MAX(proofLeft, ticks);
    IF(isNewest, isAccepting = 1))
}

/* The connector polls. Spec: READ-5. Code: findConfirmedRoute, recordAdmission, readWriteRoute. */
inline answerConnector(isReplyLost) {
  printf("the connector polls\n");
  IF(nonceEpoch, confirmedEpoch = nonceEpoch; hasConfirmedLater = isNonceLater);
  if
  /*
   * The coordinator's proof ends one lease after the primary has sent its last poll.
   * Spec: DOOR-1. Code: provenForMs.
   */
  :: epoch == 1 && !isEnded ->
    IF(provableLeft, admittedLeft = MAX(admittedLeft, provableLeft);
      IF(!isReplyLost, printf("it gets a proof for db0\n"); acceptProof(provableLeft, true); nonceEpoch = 1))
  :: else ->
    /* A route without a target keeps new sessions out, if it answers the newest request. Sessions continue. */
    IF(!isReplyLost, printf("it is told that epoch %d does not admit it to db0\n", epoch); nonceEpoch = epoch;
      isNonceLater = 1;
      IF(!isConnectorPollOvertaken, isAccepting = 0; isLateRouteNewest = 0);
      IF(epoch > routeEpoch, routeEpoch = epoch; proofLeft = 0; isAccepting = 0; hasSession = 0))
  fi;
  isConnectorPollOvertaken = 0
}

inline stopServer(isLeft) {
  server = STOPPED; isLeftStopped = isLeft; hasSession = 0
}

proctype member() {
  do
  /* Spec: PROOF-2. Code: finishFence, isLeftStopped. */
  :: d_step { server == OPEN -> printf("db0 releases epoch 1, and leaves its server stopped\n"); stopServer(1) }
  :: d_step { server == OPEN ->
       printf("db0 releases epoch 1, and is about to start its server\n"); stopServer(0); isStartPending = 1 }
  :: d_step { isStartPending -> printf("the server of db0 runs read-only\n"); server = READ_ONLY; isStartPending = 0;
       isCommandRunning = 0 }
  /*
   * The new agent does not know which routes its predecessor has given.
   * Spec: READ-5. Code: msUntilStart, GivenRoutes.
   */
  :: d_step { server == STOPPED && isLeftStopped -> printf("the agent of db0 restarts\n"); routedLeft = ttl;
       startWait = agentWaitsToStart * ttl; IF(!startWait, isStartPending = 1) }
  /*
   * The agent answers the connector itself, whose poll may still be on its way.
   * Spec: DOOR-6. Code: buildPrimaryRoute.
   */
  :: d_step { server == OPEN ->
       printf("the agent of db0 gives a proof\n"); routedLeft = ttl; lateRouteLeft = ttl; isLateRouteNewest = 1;
       isConnectorPollOvertaken = 1 }
  :: d_step { lateRouteLeft ->
       printf("the connector gets the agent's proof\n"); acceptProof(lateRouteLeft, isLateRouteNewest) }
  :: d_step { server == OPEN -> printf("db0 polls\n"); recordPoll(0, routedLeft > 0, 1); provableLeft = ttl }
  /* A release ends the reign. Spec: PROOF-1. Code: recordPoll, advanceReigning. */
  :: d_step { server != OPEN ->
       printf("db0 polls\n"); recordPoll(server == STOPPED, routedLeft > 0, !isCommandRunning);
       IF(epoch == 1, isEnded = 1) }
  :: d_step { printf("db0 sends a poll that is delayed\n"); hasLatePoll = 1; lateIsOpen = server == OPEN;
       lateIsStopped = server == STOPPED; lateIsRouted = routedLeft > 0; lateIsCurrent = !isCommandRunning }
  od
}

proctype coordinator() {
  do
  /* Spec: PROOF-1. Code: startEpoch. */
  :: d_step { isEnded && epoch < epochs ->
       epoch++; printf("the coordinator elects another member for epoch %d\n", epoch); isEnded = 0;
       isPromotionSent = 0 }
  /* Spec: READ-5. Code: openingGoal, mustWaitForOldRoutes. */
  :: d_step { epoch > 1 && !isEnded && !isPromotionSent &&
       (STAYS_STOPPED || !MAY_LEAD || !holdsBackPromotion) ->
       printf("the successor opens\n"); isPromotionSent = 1; hasSuccessorLease = 1; isReplaced = 1;
       GOAL(seekPromptSuccessor, proofLeft, "found: the successor opens while a proof for the old primary runs\n") }
  :: d_step { epoch > 1 && !isEnded -> printf("the reign of epoch %d ends\n", epoch); isEnded = 1 }
  /* Spec: READ-5. Code: commandsFor, mustStayStopped. */
  :: d_step { isReportedStopped && server == STOPPED &&
         (!MAY_LEAD || !hasSuccessorLease || !holdsBackStart || (isEnded && !holdsBackInElections)) ->
       printf("the coordinator tells db0 to start its server\n"); isStartOrdered = 1; isStartPending = 1;
       isCommandRunning = 1; lateIsCurrent = 0;
       GOAL(seekPromptStart, isReplaced && admittedLeft,
         "found: the old primary is started before the last proof would have run out\n") }
  /*
   * Another command, such as a freeze, replaces the start once the server runs.
   * Spec: POLL-6. Code: findOrIssueCommand.
   */
  :: d_step { isStartOrdered && isHeard && !isReportedStopped ->
       printf("db0 gets another command\n"); isStartOrdered = 0; lateIsCurrent = 0 }
  /*
   * A new instance accepts the first poll that it gets, however old.
   * Spec: LEASE-5, POLL-2. Code: newLiveState, findAdmission.
   */
  :: d_step { printf("the coordinator restarts\n"); recordPoll(0, 0, 0); isHeard = 0; provableLeft = 0;
       admittedLeft = assumesEarlierRoutes * ttl; confirmedEpoch = 0; hasConfirmedLater = 0; nonceEpoch = 0;
       isNonceLater = 0 }
  :: d_step { hasLatePoll && !isHeard ->
       printf("the delayed poll of db0 arrives\n"); recordPoll(lateIsStopped, lateIsRouted, lateIsCurrent);
       IF(!lateIsOpen && epoch == 1, isEnded = 1);
       provableLeft = (lateIsOpen && !provesOnlyAfterOwnNonce) * ttl }
  od
}

proctype connector() {
  do
  :: d_step { answerConnector(false) }
  :: d_step { answerConnector(true); printf("the reply is lost\n") }
  /* Spec: DOOR-1. Code: findDialableProof. */
  :: d_step { isAccepting && proofLeft && server != STOPPED -> printf("a client connects to db0\n"); hasSession = 1 }
  /* Spec: DOOR-2. Code: isCoveredByProof. */
  :: d_step { hasSession && proofLeft ->
       printf("the client reads at db0\n"); GUARANTEE(!isReplaced, "G9: a replaced primary answers a read\n") }
  od
}

init {
  atomic { CONFIGURE; run member(); run coordinator(); run connector() }
  do
  :: d_step {
       printf("-- a tick passes\n");
       COUNT_DOWN(proofLeft); COUNT_DOWN(lateRouteLeft); COUNT_DOWN(routedLeft); COUNT_DOWN(admittedLeft);
       COUNT_DOWN(reportedRoutedLeft);
       IF(startWait == 1, isStartPending = 1); COUNT_DOWN(startWait); COUNT_DOWN(provableLeft) }
  od
}
