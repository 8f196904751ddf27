/*
 * Who may write, and until when: leases, promises, the electorate, and the proofs of connectors. Read common.pml first.
 *
 * A coordinator gives the primary a lease for its epoch, and elects a successor when the primary has released that
 * epoch or the lease has expired. A primary that cannot reach the coordinator extends its lease by itself, if every
 * member that could be elected (the electorate) promises not to take over.
 *
 *   G1  No two servers accept writes at the same time.
 *   G9  No read through a connector's port for writers is answered by a primary that has been replaced.
 *
 * This coordinator is more reckless than the real one. It never waits for the promises that members report, does not
 * ask the old primary's server, and elects any member of the electorate. Safety must not depend on those precautions.
 *
 * The file lists the rules, the state, and what each message does. "The steps" at its end say when each can happen.
 */
#include "common.pml"

/* The bounds of a search. Times are in ticks. */
byte epochs = 2, listChanges = 0, hasConnector = 0, hasRevocation = 0, hasClockJumps = 0, hasFirewall = 0, hasReboots = 0;
byte ttl = 1, fenceBound = 1, margin = 1, longExtra = 0;
byte seekFailover, seekWriteOnPromises, seekAddedWinner, seekLongPromise, seekReadOnPromises;

bool fencesAtLeaseEnd = true; /* LEASE-1: A server is stopped when its lease has ended. */
bool neverRevivesLease = true; /* LEASE-3: A lease that has ended is not extended. */
bool waitsForFence = true; /* LEASE-4: The wait for an expiry includes the time to stop the server. */
bool waitsForMargin = true; /* LEASE-4: It includes a margin for the drift of clocks. */
bool needsWitness = true; /* LEASE-4: A second clock must have counted it. */
bool waitsAgainAfterRestart = true; /* LEASE-5: A restarted coordinator counts the whole wait again. */
bool grantsOnlyInReign = true; /* LEASE-8: No lease is granted in a reign that was ended. */
bool leaseCountsFromSending = true; /* POLL-1: The holder counts a lease from sending its poll. */
bool opensOnlyWithLease = true; /* OPEN-1: A promotion is refused if its lease has run out. */
bool releasesAfterStop = true; /* PROOF-2: An epoch is released only when the server has stopped. */
bool staysReleased = true; /* PROOF-3: A member never opens in an epoch that it has released. */

bool needsReportedFirewall = true; /* KERNEL-4: The wait omits the fence only if the holder reports a firewall. */
bool firewallEndsWithLease = true; /* KERNEL-4: That firewall closes the port no later than the lease ends. */
bool needsSameMachine = true; /* ID-16: A new boot ends a reign without the wait only on the machine that held it. */

bool needsAllPromises = true; /* ALONE-4: The whole electorate must promise. A majority is not enough. */
bool promiseCountsFromAsking = true; /* ALONE-4: The primary counts a promise from sending its request. */
bool keepsPromise = true; /* ALONE-4: A member that has promised refuses a promotion after a timeout. */
bool storesPromise = true; /* ALONE-4: A promise outlives a reboot. */
bool remembersTimeout = true; /* ALONE-4: Releasing an epoch that never opened does not end the one before it. */
bool refusesOldPrimary = true; /* ALONE-4: A member that knows a later epoch promises nothing. */

bool electsOnlyConfirmed = true; /* ALONE-6: An added member is electable only once the primary has confirmed that. */
bool waitsAgainAfterConfirming = true; /* ALONE-6: With that confirmation the wait for the expiry starts again. */
bool keepsListAfterTimeout = true; /* ALONE-6: After a timeout nobody is added to the electorate. */

bool returnsOnlyNewest = true; /* ALONE-8: The return of a long promise does not shorten a later one. */
bool ignoresOvertakenPromise = true; /* ALONE-8: A long promise in transit during a return is an ordinary one. */
bool bindsAfterReturn = true; /* ALONE-8: A returned promise still binds like an ordinary one. */

bool proofEndsWithLease = true; /* DOOR-1: The coordinator proves a route only for what is left of the lease. */
bool capsInheritedProof = true; /* DOOR-1: After its restart, also no longer than it will wait itself. */
bool proofCountsFromAsking = true; /* DOOR-1: A connector counts a proof from sending its request. */
bool checksEachChunk = true; /* DOOR-2: The proof is checked for each chunk of data, not only for new sessions. */
bool agentProofEndsWithLease = true; /* DOOR-6: The primary's agent proves a route only for the rest of its lease. */
bool revokesAfterLease = true; /* READ-4: `revoked` waits for the lease and the margin. */
bool shutsFormerPrimary = true; /* READ-5: A former primary takes no connections while a proof may lead to it. */

/*
 * Clocks drift in the worst way. The primary and the connector are as slow as the margin allows, so a lease lasts HELD
 * ticks for them. Whoever waits for its end counts exactly WAIT ticks. A faster holder or a slower waiter only acts
 * earlier or later, as it may anyway. Spec: LEASE-2, LEASE-4. Code: leaseRemainingMs, expiryWaitMs.
 */
#define HELD (ttl + margin)
#define FENCE_WAIT (waitsForFence * needsReportedFirewall * (1 - hasFirewall) * fenceBound)
#define WAIT (ttl + waitsForMargin * margin + FENCE_WAIT)

typedef Member {
  byte open;                     /* The epoch in which its server accepts writes, or 0. */
  byte released;                 /* It will never write in this epoch or an earlier one. */
  byte lease, fencing;           /* What is left of its lease, and for how long it has been stopping its server. */
  byte list, listVersion;        /* The electorate, as it came with a lease. */
  byte heard[N], heardLong[N];   /* How long a lease the ordinary and the long promise of each member would justify. */
  byte promise;                  /* What is left of the promise that this member has given. */
  bit isPromiseReturned, isShut
}
Member db[N];

/* The coordinator stores all of this before it replies, except for the timers and `isInherited`. */
typedef Reign { byte primary; bit isOpened, isReleased, isRevoked, isAfterTimeout }
Reign reign[5];
byte epoch = 1, electorate, unconfirmed, version;
bit isEnded, isByTimeout;        /* The reign is over, and only clocks say so. */
byte wait, witnessWait;          /* The wait for the lease's expiry, on its own clock and on that of a witness. */
bit isInherited;                 /* It has granted nothing since its restart. */
byte reportedLease;              /* What is left of the lease by the primary's last poll. */
#define PRIMARY reign[epoch].primary
#define IS_SERVING (!isEnded && reign[epoch].isOpened)

/* The connector's proof that `routeTo` is the primary of `routeEpoch`. */
byte routeTo, routeEpoch, routeLeft;

/* The highest epoch in which a server has opened, and its member. Only the checks read these. */
byte newest = 1, newestPrimary;

/*
 * Any message can arrive at once, within one step (`quick`). One message at a time can be `slow` instead: it arrives
 * after any delay, several times, or never. Its timers run from when the request was sent.
 */
mtype = { POLL, GRANT, PROMISE, ROUTE };
typedef Message { mtype kind; byte from, to, inEpoch, released, lease, list, listVersion, left, longLeft;
  bit promotes, isAfterTimeout }
Message quick, slow;

inline erase(msg) {
  msg.kind = 0; msg.from = 0; msg.to = 0; msg.inEpoch = 0; msg.released = 0; msg.list = 0; msg.listVersion = 0;
  msg.lease = 0; msg.left = 0; msg.longLeft = 0; msg.promotes = 0; msg.isAfterTimeout = 0
}

/* ---- Leases ---- */

/* Spec: POLL-1. Code: buildMemberPoll. */
inline sendPoll(msg) {
  erase(msg); printf("db%d polls\n", me);
  msg.kind = POLL; msg.from = me; msg.inEpoch = db[me].open; msg.released = db[me].released;
  msg.listVersion = db[me].listVersion; msg.left = HELD; msg.lease = hasConnector * db[me].lease
}

/* Spec: LEASE-4. Code: restartExpiryWait. */
inline restartWait() { wait = WAIT; witnessWait = WAIT; isInherited = 0; reportedLease = 0 }

/*
 * A release ends a reign at once. But if its epoch began after a timeout and never opened, the primary before it may
 * still be writing on promises. Spec: PROOF-1, ALONE-4. Code: endReign, effectiveProof, upgradeProofIfReleased.
 */
inline endByRelease() {
  i = epoch;
  do :: !reign[i].isOpened && reign[i].isAfterTimeout && reign[i - 1].isReleased -> i-- :: else -> break od;
  isEnded = 1; isByTimeout = remembersTimeout && !reign[i].isOpened && reign[i].isAfterTimeout; i = N;
  printf("the coordinator knows that epoch %d is released\n", epoch)
}

/* The coordinator handles a poll, and turns the message into its reply. Spec: LEASE-7, LEASE-8. Code: processPoll. */
inline answerPoll(msg, isLeaseDue) {
  for (i : 1 .. 4) { IF(i <= epoch && reign[i].primary == msg.from && i <= msg.released, reign[i].isReleased = 1) }
  i = N;
  IF(reign[epoch].isReleased, endByRelease());
  if
  :: !isEnded && msg.from == PRIMARY && msg.inEpoch == epoch ->
    /* Spec: OPEN-8. Code: completeOpening. */
    reign[epoch].isOpened = 1; reportedLease = isInherited * msg.lease;
    /* Until now the primary may have lived on a shorter list. Spec: ALONE-6. Code: recordConfirmation. */
    IF(unconfirmed && msg.listVersion >= version,
      printf("the primary has confirmed the electorate\n"); unconfirmed = 0;
      IF(waitsAgainAfterConfirming, restartWait()))
  :: else
  fi;
  /* The command to promote always comes with a lease. Spec: OPEN-1. Code: grantLease, openingGoal. */
  if
  :: isLeaseDue && msg.from == PRIMARY && (!isEnded || !grantsOnlyInReign) &&
    (msg.inEpoch == epoch || !reign[epoch].isOpened) ->
    printf("the coordinator grants db%d a lease for epoch %d\n", msg.from, epoch);
    restartWait();
    msg.kind = GRANT; msg.to = msg.from; msg.inEpoch = epoch; msg.released = 0; msg.lease = 0;
    msg.list = electorate; msg.listVersion = version;
    msg.promotes = !reign[epoch].isOpened; msg.isAfterTimeout = msg.promotes && reign[epoch].isAfterTimeout
  :: else -> erase(msg)
  fi
}

/* Spec: PROOF-2, PROOF-3. Code: finishFence. */
inline stopServer(m) {
  printf("db%d has stopped its server, and releases epoch %d\n", m, db[m].open);
  db[m].released = MAX(db[m].released, db[m].open);
  db[m].open = 0; db[m].lease = 0; db[m].fencing = 0; db[m].isShut = hasConnector && shutsFormerPrimary;
  EACH_MEMBER { db[m].heard[i] = 0; db[m].heardLong[i] = 0 }
}

/* A revoked primary does not count as a writer, because it can complete no commit. sync.pml checks that. */
inline openServer(e) {
  printf("db%d opens in epoch %d\n", me, e);
  EACH_MEMBER {
    GUARANTEE(e >= newest && (!db[i].open || reign[db[i].open].isRevoked), "G1: two servers accept writes\n")
  }
  GOAL(seekFailover, me != newestPrimary && reign[e].isAfterTimeout, "found: a failover after a timeout\n");
  GOAL(seekAddedWinner, version == 2 && electorate == EVERYBODY && me != newestPrimary && reign[e].isAfterTimeout,
    "found: a failover after a member was removed and added again\n");
  db[me].open = e; db[me].isShut = 0; newest = e; newestPrimary = me
}

#define MAY_EXTEND(m) (db[m].open && (db[m].lease > 0 || !neverRevivesLease))
#define extendLease(ticks) IF(ticks > db[me].lease, db[me].lease = ticks; db[me].fencing = 0)

/*
 * A member extends its lease, or opens its server, or refuses that and releases the epoch so that another can be elected.
 * Spec: LEASE-3, OPEN-1, OPEN-3, ALONE-4. Code: recordDecisions, extendLease, recordElectorate, promote, refuseOpening.
 */
inline obeyGrant(msg) {
  printf("db%d gets the lease for epoch %d, with %d ticks left\n", me, msg.inEpoch, msg.left);
  IF(msg.listVersion > db[me].listVersion,
    db[me].list = msg.list; db[me].listVersion = msg.listVersion; EACH_MEMBER { db[me].heardLong[i] = 0 });
  if
  :: msg.inEpoch == db[me].open -> IF(MAY_EXTEND(me), extendLease(msg.left))
  :: msg.promotes && msg.inEpoch > db[me].open ->
    if
    :: db[me].open || (staysReleased && msg.inEpoch <= db[me].released) || (opensOnlyWithLease && msg.left == 0) ||
       (keepsPromise && msg.isAfterTimeout && db[me].promise > 0) ->
      IF(db[me].open, stopServer(me));
      printf("db%d refuses to open, and releases epoch %d\n", me, msg.inEpoch);
      db[me].released = MAX(db[me].released, msg.inEpoch)
    :: else -> openServer(msg.inEpoch); extendLease(msg.left)
    fi
  :: else
  fi
}

/* ---- Promises ---- */

/* Nothing that the primary of the last epoch does can matter, because it has no successor. That saves many states. */
#define HAS_FUTURE(m) (db[m].open < epochs)

/* Only a primary with a running lease asks for promises. Spec: ALONE-4. Code: requestPromises, findPromiseRefusal. */
#define MAY_PROMISE(holder) (MAY_EXTEND(holder) && HAS_FUTURE(holder) && HAS(db[holder].list, me) \
  && (!refusesOldPrimary || (!db[me].open && db[holder].open >= db[me].released)))

/*
 * A request that is late only makes the promise end later, so just the answer can be slow.
 * Spec: ALONE-4, ALONE-8. Code: buildPromise.
 */
inline givePromise(msg, holder, extra) {
  erase(msg); printf("db%d promises db%d not to take over for %d ticks\n", me, holder, WAIT + extra);
  db[me].promise = MAX(db[me].promise, WAIT + extra);
  IF(returnsOnlyNewest, db[me].isPromiseReturned = 0);
  msg.kind = PROMISE; msg.from = me; msg.to = holder; msg.inEpoch = db[holder].open;
  msg.left = HELD; msg.longLeft = (extra -> HELD + extra : 0)
}

/* Spec: ALONE-4. Code: recordPromise. */
inline hearPromise(msg) {
  IF(db[msg.to].open == msg.inEpoch,
    printf("db%d hears the promise of db%d\n", msg.to, msg.from);
    db[msg.to].heard[msg.from] = MAX(db[msg.to].heard[msg.from], msg.left);
    db[msg.to].heardLong[msg.from] = MAX(db[msg.to].heardLong[msg.from], msg.longLeft))
}

/* The lease that the promises justify ends with the first of them. A primary that is alone on its list needs none. */
#define PROMISED_BY(m) (HAS(db[me].list, m) -> MIN(HELD, MAX(db[me].heard[m], db[me].heardLong[m])) : HELD)
#define NEXT ((me + 1) % N)
#define PREVIOUS ((me + 2) % N)
#define PROMISED (needsAllPromises -> \
  MIN(PROMISED_BY(NEXT), PROMISED_BY(PREVIOUS)) : MAX(PROMISED_BY(NEXT), PROMISED_BY(PREVIOUS)))

#define PROMISING(holder, extra) \
  :: d_step { MAY_PROMISE(holder) -> givePromise(quick, holder, extra); hearPromise(quick); erase(quick) } \
  :: d_step { MAY_PROMISE(holder) -> givePromise(slow, holder, extra) }

/* ---- The connector ---- */

#define sendRoute(msg, m, e, ticks) erase(msg); msg.kind = ROUTE; msg.from = m; msg.inEpoch = e; msg.left = ticks; \
  printf("the connector is told that db%d is the primary of epoch %d, for %d ticks\n", msg.from, msg.inEpoch, msg.left)

/* Spec: DOOR-1, DOOR-3. Code: acceptRoute. */
inline acceptRoute(msg) {
  IF(msg.inEpoch > routeEpoch, routeEpoch = msg.inEpoch; routeTo = msg.from; routeLeft = 0);
  IF(msg.inEpoch == routeEpoch, printf("the connector accepts that route\n"); routeLeft = MAX(routeLeft, msg.left))
}

/*
 * A restarted coordinator does not know when the lease began, and uses the primary's report. The real proof can be
 * shorter still, because it counts from when that poll was sent. Spec: DOOR-1. Code: provenForMs.
 */
#define COUNTED (wait > WAIT - ttl -> wait - (WAIT - ttl) + margin : 0)
#define PROVEN (!proofEndsWithLease -> \
  HELD : (!isInherited -> COUNTED : (capsInheritedProof -> MIN(reportedLease, COUNTED) : reportedLease)))

/* Spec: DOOR-6. Code: buildPrimaryRoute. */
#define OWN_PROOF (agentProofEndsWithLease -> db[me].lease : HELD)

/* ---- The steps ---- */

proctype member(byte me) {
  do
  /* A poll is answered at once, or loses its reply, or comes when no extension is due, or is slow. */
  :: d_step { HAS_FUTURE(me) ->
       sendPoll(quick); answerPoll(quick, true); IF(quick.kind == GRANT, obeyGrant(quick)); erase(quick) }
  :: d_step { HAS_FUTURE(me) -> sendPoll(quick); answerPoll(quick, true); printf("the reply is lost\n"); erase(quick) }
  :: d_step { HAS_FUTURE(me) -> sendPoll(quick); answerPoll(quick, false) }
  :: d_step { HAS_FUTURE(me) && me == PRIMARY -> sendPoll(slow); printf("that poll is delayed\n") }
  :: d_step { slow.kind == GRANT && slow.to == me -> obeyGrant(slow) }

  /*
   * The server can die, or be told to stop, at any time.
   * Spec: FENCE-2, PROOF-6. Code: fenceDeadServer, fenceEndedReign.
   */
  :: d_step { db[me].open && HAS_FUTURE(me) ->
       IF(releasesAfterStop, stopServer(me)); db[me].released = MAX(db[me].released, db[me].open) }
  /*
   * After a reboot a promise starts again. A lease ends, as in the step above.
   * Spec: ALONE-4, LEASE-6. Code: restartPromise.
   */
  :: d_step { db[me].promise && !db[me].open -> printf("db%d reboots\n", me);
       db[me].promise = storesPromise * (db[me].promise > WAIT -> WAIT + longExtra : WAIT) }

  /* Either other member may ask this one for a promise, which is ordinary or long. */
  PROMISING(NEXT, 0) PROMISING(PREVIOUS, 0) PROMISING(NEXT, longExtra) PROMISING(PREVIOUS, longExtra)
  :: d_step { slow.kind == PROMISE && slow.to == me -> hearPromise(slow) }
  /* Spec: ALONE-4. Code: extendLeaseByPromises. */
  :: d_step { MAY_EXTEND(me) && HAS_FUTURE(me) && PROMISED > db[me].lease ->
       printf("db%d extends its lease by itself, to %d ticks\n", me, PROMISED);
       GOAL(seekWriteOnPromises, wait == 0, "found: a primary writes on promises after its lease has expired\n");
       GOAL(seekLongPromise, wait == 0 && !db[me].heard[1] && !db[me].heard[2],
         "found: a primary writes on a long promise alone\n");
       extendLease(PROMISED) }
  /*
   * The coordinator asks the primary to give up a long promise.
   * Spec: ALONE-8. Code: longPromisesFor, computeLongPromiseEnd.
   */
  :: d_step { db[me].promise > WAIT -> printf("the primary returns the long promise of db%d\n", me);
       EACH_MEMBER { db[i].heardLong[me] = 0 }
       IF(ignoresOvertakenPromise && slow.kind == PROMISE, slow.longLeft = 0);
       db[me].isPromiseReturned = 1 }
  /* Later the giver learns of that. Spec: ALONE-8. Code: returnLongPromises. */
  :: d_step { db[me].isPromiseReturned -> printf("db%d learns that its long promise was returned\n", me);
       db[me].isPromiseReturned = 0; db[me].promise = bindsAfterReturn * WAIT }

  /*
   * A connector that gets no route from the coordinator asks the primary's agent.
   * Spec: DOOR-6. Code: buildPrimaryRoute.
   */
  :: d_step { hasConnector && db[me].lease && HAS_FUTURE(me) ->
       sendRoute(quick, me, db[me].open, OWN_PROOF); acceptRoute(quick); erase(quick) }
  :: d_step { hasConnector && db[me].lease && HAS_FUTURE(me) -> sendRoute(slow, me, db[me].open, OWN_PROOF) }
  /*
   * A former primary serves again when no proof leads to it. release.pml checks how that is known.
   * Spec: READ-5. Code: mayLeadTo.
   */
  :: d_step { db[me].isShut && (isEnded || PRIMARY != me) && !(routeTo == me && routeLeft) &&
       !(slow.kind == ROUTE && slow.left) ->
       printf("db%d takes connections again, read-only\n", me); db[me].isShut = 0 }

  /*
   * The coordinator removes a member from the electorate, or adds it.
   * Spec: ALONE-6. Code: updateElectorate, setElectorate.
   */
  :: d_step { IS_SERVING && me != PRIMARY && version < listChanges && epoch < epochs ->
       electorate = electorate ^ BIT(me); unconfirmed = (unconfirmed | BIT(me)) & electorate; version++;
       printf("the electorate changes: db%d is on it: %d\n", me, HAS(electorate, me)) }
  /* After a release no primary uses the list, so nobody needs to confirm it. Spec: ALONE-6. Code: updateElectorate. */
  :: d_step { isEnded && (!isByTimeout || !keepsListAfterTimeout) && (HAS(electorate, me) || version < listChanges) ->
       printf("db%d is on the electorate without a confirmation\n", me);
       version = version + !HAS(electorate, me); electorate = electorate | BIT(me); unconfirmed = 0 }
  /* The coordinator elects this member. Spec: PROOF-1, CHOOSE-1. Code: isElectable, startEpoch. */
  :: d_step { isEnded && epoch < epochs && HAS(electorate, me) && !(electsOnlyConfirmed && HAS(unconfirmed, me)) ->
       epoch++; printf("the coordinator elects db%d for epoch %d\n", me, epoch);
       PRIMARY = me; reign[epoch].isAfterTimeout = isByTimeout; isEnded = 0; isByTimeout = 0;
       /* An epoch without a lease is over at once. Spec: PROOF-4. Code: advanceDeposing. */
       wait = 0; witnessWait = 0; isInherited = 0; reportedLease = 0 }
  od
}

#define HAS_COUNTED(rest) (wait <= rest && (witnessWait <= rest || !needsWitness))

proctype coordinator() {
  do
  :: d_step { slow.kind == POLL -> printf("the delayed poll arrives\n"); answerPoll(slow, true) }
  :: d_step { slow.kind == POLL -> printf("the delayed poll arrives\n"); answerPoll(slow, false) }
  /* Spec: LEASE-4, PROOF-4. Code: isExpired, hasTimedOut. */
  :: d_step { !isEnded && epoch < epochs && HAS_COUNTED(0) ->
       printf("the coordinator ends epoch %d: expired\n", epoch); isEnded = 1; isByTimeout = 1 }
  /*
   * The primary's agent reports from a new boot, which has ended its server. A copy on another machine looks the same,
   * except for the machine's id. Spec: ID-16. Code: hasRebooted.
   */
  :: d_step { hasReboots && !isEnded && epoch < epochs && (db[PRIMARY].released >= epoch || !needsSameMachine) ->
       printf("the coordinator ends epoch %d: its host has rebooted\n", epoch); isEnded = 1; isByTimeout = 1 }
  /*
   * With synchronous durability the coordinator freezes the replicas, and needs no fence.
   * Spec: SYNC-6, READ-4. Code: isRevoked, haveProofsEnded.
   */
  :: d_step { hasRevocation && IS_SERVING && epoch < epochs && (HAS_COUNTED(FENCE_WAIT) || !revokesAfterLease) ->
       printf("the coordinator ends epoch %d: revoked\n", epoch); isEnded = 1; isByTimeout = 1;
       reign[epoch].isRevoked = 1 }
  /* A restart loses the timers, and nothing else. Spec: LEASE-5. Code: newLiveState. */
  :: d_step { !isEnded && epoch < epochs -> printf("the coordinator restarts\n");
       wait = waitsAgainAfterRestart * WAIT; witnessWait = wait; isInherited = hasConnector; reportedLease = 0 }
  :: d_step { hasClockJumps -> printf("the coordinator's clock jumps forward\n"); wait = 0 }
  /* Spec: DOOR-1. Code: readWriteRoute. */
  :: d_step { hasConnector && IS_SERVING && PROVEN ->
       sendRoute(quick, PRIMARY, epoch, PROVEN); acceptRoute(quick); erase(quick) }
  :: d_step { hasConnector && IS_SERVING && PROVEN -> sendRoute(slow, PRIMARY, epoch, PROVEN) }
  od
}

proctype connector() {
  do
  :: d_step { slow.kind == ROUTE -> acceptRoute(slow) }
  /* A client reads. Spec: DOOR-2. Code: isCoveredByProof. */
  :: d_step { routeEpoch && (routeLeft || !checksEachChunk) && !db[routeTo].isShut ->
       printf("a client reads at db%d\n", routeTo);
       GUARANTEE(routeTo == newestPrimary, "G9: a replaced primary answers a read\n");
       GOAL(seekReadOnPromises, !wait && db[routeTo].lease, "found: a client reads at a primary that lives on promises\n") }
  od
}

/*
 * Time passes. A server is stopped within the fence bound after its lease, by the agent, or by the guardian if the agent
 * hangs. That is an assumption of the specification. A firewall needs no time. Spec: LEASE-1, GUARD-1, KERNEL-4. Code: enforceDeadlines.
 */
inline tickMember(m) {
  COUNT_DOWN(db[m].promise);
  EACH_MEMBER { COUNT_DOWN(db[m].heard[i]); COUNT_DOWN(db[m].heardLong[i]) }
  IF(db[m].open && !db[m].lease && fencesAtLeaseEnd, db[m].fencing++);
  COUNT_DOWN(db[m].lease);
  IF(db[m].open && !db[m].lease && fencesAtLeaseEnd &&
    (db[m].fencing >= fenceBound || (hasFirewall && firewallEndsWithLease)), stopServer(m))
}

#define COUNTS_IN_TRANSIT (slow.kind == PROMISE -> promiseCountsFromAsking : \
  (slow.kind == ROUTE -> proofCountsFromAsking : leaseCountsFromSending))

init {
  atomic {
    CONFIGURE;
    electorate = EVERYBODY; EACH_MEMBER { db[i].list = EVERYBODY }
    db[0].open = 1; db[0].lease = HELD; reign[1].isOpened = 1; restartWait();
    run coordinator(); run connector(); run member(0); run member(1); IF(members > 2, run member(2))
  }
  do
  :: d_step {
       printf("-- a tick passes\n");
       COUNT_DOWN(wait); COUNT_DOWN(witnessWait); COUNT_DOWN(reportedLease); COUNT_DOWN(routeLeft);
       tickMember(0); tickMember(1); tickMember(2);
       IF(COUNTS_IN_TRANSIT, COUNT_DOWN(slow.left); COUNT_DOWN(slow.longLeft)) }
  od
}
