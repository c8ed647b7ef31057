// The atomic commit of the core: A8, A9, A13, A15, A16, A25, A49e and A55. README.md states the bounds.
// Each rollup has one counter. Executors compute honestly, but under any prediction and at any time.
// The names i and j stand for positions in the log l, k for the index of a leg g in a bundle b, and r for a rollup.
module commit {
  pure val EXTERNAL = Set(4, 5)  // Rollup 1 is embedded.
  pure val ROUTES = Set([1], [4], [1, 4], [4, 1], [4, 5], [5, 4], [5, 1], [5, 1, 4], [1, 5, 4])
  pure val MAX_BUNDLES = 7
  pure val GRACE = 6
  pure val TIMEOUT = 2 * GRACE
  pure val MAX_WAIT = 2 * (TIMEOUT + GRACE)
  pure val SILENCE = (TIMEOUT + GRACE) / 3
  pure val IDLE_MS = 500
  pure val CATCH_UP = 3

  type Leg = {
    rollup: int,
    limit: int,           // The leg fails if the counter is above this limit.
    op: str,              // It can "read" the counter, "add" one, or "copy", which adds the previous leg's output.
    direct: Set[int],     // The direct ancestors.
    ancestors: Set[int],
    verdict: str,         // "YES" or "NO" once a verdict counts, and "" before.
    output: int,          // The counter after the leg.
    known: int,           // The tick since which the final assumption is known, or 0.
  }
  /// The time is in milliseconds. The last two fields are the system keys `clock_delay` and `clock_backlog`.
  type Block = { height: int, time: int, lagging: bool, beginsTick: bool, delay: int, uncountedTime: int }
  type Bundle = {
    legs: List[Leg],
    deps: Set[int],       // It has at most one element.
    ordered: Block,
    status: str,          // "PENDING", "COMMIT" or the reason of an abort.
    decided: int,         // The height of its commit, if it has committed.
    wasPending: bool,     // Whether it was still undecided after its own position.
    used: int,            // The ticks that it has used.
    foreign: int -> int,  // The ticks in which it has awaited only this rollup, without touching it. No rule reads them.
  }
  /// What a verdict assumes about one ancestor.
  type Fact = { bundle: int, commits: bool, input: int }
  /// The hash of A9c is taken to be injective, so the model keeps the facts themselves.
  type Assumption = { facts: Set[Fact], input: int }
  type Certificate = { bundle: int, leg: int, assumption: Assumption, verdict: str, output: int }
  /// A9f: An early verdict assumes a version instead.
  type EarlyCertificate = { bundle: int, leg: int, version: int, verdict: str, output: int }
  type Event = Order(int) | Certify(Certificate) | CertifyEarly(EarlyCertificate) | Heartbeat(int) | EndBlock(Block)

  var log: List[Bundle]
  var certificates: Set[Certificate]
  var block: Block           // The block that is being executed.
  var suspended: int -> int  // The height at which each external rollup was suspended, or 0.
  var lastAnswer: int -> int // The latest tick at which a verdict of each external rollup was stored, or 0.
  var down: Set[int]         // The rollups whose executors certify nothing at present.
  var event: Event           // The last step, which the replay gives to the node.

  pure def tick(b: Block): int = b.height - b.delay / 1000
  val now = block.tick()

  pure def lesser(a: int, b: int): int = if (a < b) a else b

  /// A55: While a bundle waits, a block advances the clock by the uncounted time, but by at most one tick.
  pure def child(parent: Block, ms: int, lagging: bool, isWaiting: bool): Block =
    val uncounted = lesser(parent.uncountedTime + 1000 * ms / IDLE_MS, 1000 * CATCH_UP)
    val counted = if (lagging) 0 else lesser(uncounted, 1000)
    val units = if (counted < 4) 4 else counted
    val following = { ...parent, height: parent.height + 1, time: parent.time + ms, lagging: lagging,
                 delay: parent.delay + (if (isWaiting) 1000 - units else 0),
                 uncountedTime: if (isWaiting) uncounted - counted else 0 }
    { ...following, beginsTick: following.tick() > parent.tick() }

  pure def legOn(b: Bundle, r: int): int = b.legs.indices().fold(-1, (a, k) => if (b.legs[k].rollup == r) k else a)
  pure def leg(b: Bundle, r: int): Leg = b.legs[b.legOn(r)]
  pure def inputOf(b: Bundle, k: int): int = if (b.legs[k].op == "copy") b.legs[k - 1].output else 0
  pure def effect(g: Leg, input: int): int = if (g.op == "add") 1 else input
  pure def before(l: List[Bundle], i: int, r: int): Set[int] = l.indices().filter(j => j < i and l[j].legOn(r) >= 0)
  pure def allDecided(l: List[Bundle], ids: Set[int]): bool = ids.forall(j => l[j].status != "PENDING")
  pure def fact(l: List[Bundle], j: int, r: int): Fact =
    val commits = l[j].status == "COMMIT"
    { bundle: j, commits: commits, input: if (commits) l[j].inputOf(l[j].legOn(r)) else 0 }
  pure def counter(l: List[Bundle], facts: Set[Fact], r: int): int =
    facts.fold(0, (sum, f) => if (f.commits) sum + l[f.bundle].leg(r).effect(f.input) else sum)

  /// Run leg k of bundle i. Earlier items that are not ancestors are resolved or only read.
  pure def execute(l: List[Bundle], i: int, k: int, p: Assumption): Certificate =
    val g = l[i].legs[k]
    val others = l.before(i, g.rollup).exclude(g.ancestors).map(j => l.fact(j, g.rollup))
    val value = l.counter(others.union(p.facts), g.rollup)
    { bundle: i, leg: k, assumption: p,
      verdict: if (value <= g.limit) "YES" else "NO", output: value + g.effect(p.input) }

  /// A8c: A verdict counts once the ancestors are decided, the input exists and the assumption is the final one.
  pure def collect(l: List[Bundle], cs: Set[Certificate], h: int, i: int, k: int): List[Bundle] =
    val b = l[i]
    val g = b.legs[k]
    if (g.verdict != "" or not(l.allDecided(g.ancestors)) or (g.op == "copy" and b.legs[k - 1].verdict != "YES")) l
    else
      val assumption = { facts: g.ancestors.map(j => l.fact(j, g.rollup)), input: b.inputOf(k) }
      val found = if (not(g.rollup.in(EXTERNAL))) Set(l.execute(i, k, assumption))
                  else cs.filter(c => c.bundle == i and c.leg == k and c.assumption == assumption)
      val asked = { ...g, known: if (g.known == 0) h else g.known }
      val answered = found.fold(asked, (a, c) => { ...a, verdict: c.verdict, output: c.output })
      l.replaceAt(i, { ...b, legs: b.legs.replaceAt(k, answered) })

  /// A8d: Re-evaluate the undecided bundles in log order.
  pure def settle(start: List[Bundle], cs: Set[Certificate], current: Block): List[Bundle] =
    val h = current.tick()
    range(0, start.length()).foldl(start, (l, i) =>
      if (l[i].status != "PENDING") l
      else
        val b = range(0, l[i].legs.length()).foldl(l, (a, k) => a.collect(cs, h, i, k))[i]
        val verdicts = b.legs.indices().map(k => b.legs[k].verdict)
        val deps = b.deps.map(j => l[j].status)
        val status =
          if ("NO".in(verdicts)) "NO"
          else if (not(deps.subseteq(Set("PENDING", "COMMIT")))) "DEP"
          else if ("".in(verdicts) or "PENDING".in(deps)) "PENDING"
          else "COMMIT"
        l.replaceAt(i, { ...b, status: status, decided: current.height }))

  /// A9b: An item that is decided at its own position is never an ancestor.
  pure def makeLeg(l: List[Bundle], r: int, op: str, limit: int): Leg =
    val open = l.before(l.length(), r).filter(j =>
      l[j].wasPending and not(l.allDecided(l[j].leg(r).ancestors.union(Set(j)))))
    val writer = open.fold(-1, (a, j) => if (l[j].leg(r).op != "read" and j > a) j else a)
    val direct = open.filter(j => j == writer or (j > writer and op != "read"))
    { rollup: r, op: op, limit: limit, direct: direct, verdict: "", output: 0, known: 0,
      ancestors: direct.union(direct.map(j => l[j].leg(r).ancestors).flatten()) }

  pure def externalRollups(b: Bundle): Set[int] = EXTERNAL.filter(r => b.legOn(r) >= 0)
  pure def allAncestors(b: Bundle): Set[int] = b.legs.foldl(Set(), (a, g) => a.union(g.ancestors))

  /// A25: The rollups that each bundle awaits. A decided one awaits none.
  pure def awaited(l: List[Bundle]): List[Set[int]] =
    l.foldl([], (earlier, b) =>
      val owing = b.externalRollups().filter(r => b.leg(r).known > 0 and b.leg(r).verdict == "")
      val inherited = b.allAncestors().union(b.deps).map(j => earlier[j]).flatten()
      earlier.append(if (b.status == "PENDING") owing.union(inherited) else Set()))

  /// A25: Bundle i delays others if it has a bystander, or if it or one of its descendants is a dep.
  pure def delaysOthers(l: List[Bundle], i: int): bool =
    l.select(b =>
      val isBystander = b.wasPending and i.in(b.allAncestors()) and
        not(l[i].externalRollups().subseteq(b.externalRollups()))
      val isDependent = b.status == "PENDING" and b.deps.exists(j => j == i or i.in(l[j].allAncestors()))
      isBystander or isDependent) != []

  /// A25: A bundle uses a tick if it delays others and awaits one of its own rollups.
  pure def countTick(start: List[Bundle]): List[Bundle] =
    val rollups = start.awaited()
    range(0, start.length()).foldl(start, (l, i) =>
      val b = l[i]
      if (rollups[i].intersect(b.externalRollups()) != Set())
        l.replaceAt(i, { ...b, used: b.used + (if (start.delaysOthers(i)) 1 else 0) })
      else if (rollups[i].size() == 1)
        l.replaceAt(i, { ...b, foreign: rollups[i].fold(b.foreign, (m, r) => m.setBy(r, ticks => ticks + 1)) })
      else l)

  /// A8e: Only a bundle that needs a verdict can be overdue at tick h.
  pure def isOverdue(b: Bundle, h: int): bool = and {
    b.status == "PENDING", b.externalRollups() != Set(),
    b.used >= TIMEOUT or h - b.ordered.tick() >= MAX_WAIT - GRACE,
  }

  action init =
    val genesis = { height: 0, time: 0, lagging: false, beginsTick: false, delay: 0, uncountedTime: 0 }
    nondet failed = EXTERNAL.powerset().oneOf()
    all {
      log' = [], certificates' = Set(), suspended' = EXTERNAL.mapBy(_ => 0), lastAnswer' = EXTERNAL.mapBy(_ => 0),
      block' = genesis.child(IDLE_MS, false, false), down' = failed, event' = EndBlock(genesis),
    }

  /// A client's bundle gets the next position.
  action order = all {
    // The last position is kept for a suspension, because the log would otherwise be full before one occurs.
    log.length() < MAX_BUNDLES - (if (EXTERNAL.exists(r => suspended.get(r) > 0)) 0 else 1),
    nondet route = ROUTES.oneOf()
    nondet ops = 0.to(2).setOfMaps(Set("read", "add", "copy")).oneOf()
    nondet limits = 0.to(2).setOfMaps(Set(0, 1, 3, 99)).oneOf()
    nondet dep = 0.to(3 * log.length()).oneOf()  // About one bundle in three has a dep.
    val legs = range(0, route.length()).foldl([], (a, k) =>
      a.append(log.makeLeg(route[k], if (k == 0 and ops.get(k) == "copy") "add" else ops.get(k), limits.get(k))))
    val refused = route.select(r => r.in(EXTERNAL) and suspended.get(r) > 0) != []
    val admitted = { legs: legs, deps: log.indices().intersect(Set(dep)), ordered: block, wasPending: false, used: 0,
                     decided: 0, foreign: EXTERNAL.mapBy(_ => 0), status: if (refused) "SUSPENDED" else "PENDING" }
    val b = log.append(admitted).settle(certificates, block)[log.length()]
    log' = log.append({ ...b, wasPending: b.status == "PENDING" }),
    event' = Order(log.length()), certificates' = certificates, block' = block, suspended' = suspended,
    lastAnswer' = lastAnswer, down' = down,
  }

  val waiting = tuples(log.indices(), 0.to(2)).filter(((i, k)) => and {
    log[i].status == "PENDING", k < log[i].legs.length(), log[i].legs[k].rollup.in(EXTERNAL.exclude(down)),
    log[i].legs[k].verdict == "", certificates.filter(c => c.bundle == i and c.leg == k).size() < 8,
  })

  /// The certificate of a verdict, computed under any assumption, gets the next position.
  action certify = all {
    waiting != Set(),
    nondet target = waiting.oneOf()
    val g = log[target._1].legs[target._2]
    nondet guesses = log.indices().setOfMaps((-1).to(2)).oneOf()  // An abort, or a commit with this input.
    nondet staleness = 0.to(3).oneOf()  // One vote in four ignores what has been decided since.
    def guess(j) = if (log[j].leg(g.rollup).op == "copy" and guesses.get(j) > 0) guesses.get(j) else 0
    val facts = g.ancestors.map(j => if (staleness > 0 and log[j].status != "PENDING") log.fact(j, g.rollup)
                                     else { bundle: j, commits: guesses.get(j) >= 0, input: guess(j) })
    val hasInput = staleness > 0 and g.op == "copy" and log[target._1].legs[target._2 - 1].verdict == "YES"
    val input = if (hasInput) log[target._1].inputOf(target._2) else guess(target._1)
    val c = log.execute(target._1, target._2, { facts: facts, input: input })
    val cs = certificates.union(Set(c))
    val updated = log.settle(cs, block)
    // A9d: The log stores neither a duplicate nor a verdict whose assumption is known to be false.
    val isStored = not(c.in(certificates)) and (g.known == 0 or updated[target._1].legs[target._2].verdict != "")
    all {
      certificates' = cs, log' = updated, event' = Certify(c),
      lastAnswer' = if (isStored) lastAnswer.set(g.rollup, now) else lastAnswer,
    },
    block' = block, suspended' = suspended, down' = down,
  }

  /// The bundles that have committed on rollup r by the end of block h.
  pure def committedBy(l: List[Bundle], r: int, h: int): Set[int] =
    l.before(l.length(), r).filter(j => l[j].status == "COMMIT" and l[j].decided <= h)

  /// A49e: The latest height up to h at which a bundle that writes the counter of rollup r has committed.
  pure def versionAt(l: List[Bundle], r: int, h: int): int =
    val writes = l.committedBy(r, h).filter(j => l[j].leg(r).op != "read").map(j => l[j].decided)
    writes.fold(0, (a, height) => if (height > a) height else a)

  /// A14n: An executor signs no early verdict on a leg that has an input.
  val waitingWithoutInput = waiting.filter(((i, k)) => log[i].legs[k].op != "copy")

  /// A9f: The log applies an early certificate. Its executors have run the leg after any earlier block, which covers
  /// those that were behind, a signature from before the bundle was ordered, and a replay.
  action certifyEarly = all {
    waitingWithoutInput != Set(),
    nondet target = waitingWithoutInput.oneOf()
    nondet signedAfter = 0.to(block.height - 1).oneOf()
    val g = log[target._1].legs[target._2]
    val value = log.counter(log.committedBy(g.rollup, signedAfter).map(j => log.fact(j, g.rollup)), g.rollup)
    val early = { bundle: target._1, leg: target._2, version: log.versionAt(g.rollup, signedAfter),
                  verdict: if (value <= g.limit) "YES" else "NO", output: value + g.effect(0) }
    val isCurrent = early.version == log.versionAt(g.rollup, block.height)
    val facts = g.ancestors.map(j => log.fact(j, g.rollup))
    val ordinary = { bundle: early.bundle, leg: early.leg, verdict: early.verdict, output: early.output,
                     assumption: { facts: facts, input: log[target._1].inputOf(target._2) } }
    val cs = certificates.union(if (g.known > 0 and isCurrent) Set(ordinary) else Set())
    all { certificates' = cs, log' = log.settle(cs, block), event' = CertifyEarly(early) },
    block' = block, suspended' = suspended, down' = down, lastAnswer' = lastAnswer,
  }

  /// A13c: A heartbeat for the previous height lifts an earlier suspension.
  action heartbeat =
    nondet r = EXTERNAL.oneOf()
    all {
      not(r.in(down)), suspended.get(r) > 0, suspended.get(r) < block.height - 1,
      suspended' = suspended.set(r, 0), down' = down,
      event' = Heartbeat(r), log' = log, certificates' = certificates, block' = block, lastAnswer' = lastAnswer,
    }

  /// A8f and A13: At every sixth tick, time out in log order, and suspend the rollups that have been silent.
  action endBlock =
    val result = range(0, log.length()).foldl((log, suspended), (s, i) =>
      val b = s._1[i]
      if (not(block.beginsTick and now % GRACE == 0 and b.isOverdue(now))) s
      else
        val missing = b.legs.select(g => g.verdict == "")
        val silent = missing.select(g =>
          g.known > 0 and now - g.known >= SILENCE and now - lastAnswer.get(g.rollup) >= SILENCE)
        val aborted = { ...b, status: if (missing == []) "DEP" else "TIMEOUT" }
        Tup(s._1.replaceAt(i, aborted).settle(certificates, block),
            silent.foldl(s._2, (m, g) => m.set(g.rollup, block.height))))
    // Most blocks take a whole tick and most outages are long, so that short traces reach timeouts.
    nondet pace = 0.to(15).oneOf()
    nondet outage = 0.to(11).oneOf()
    nondet failed = EXTERNAL.powerset().oneOf()
    val ms = if (pace == 0) 2 else if (pace == 1) 300 else if (pace == 2) 60000 else IDLE_MS
    val following = block.child(ms, pace == 3, not(result._1.allDecided(log.indices())))
    all {
      log' = if (following.beginsTick) result._1.countTick() else result._1, block' = following, suspended' = result._2,
      down' = if (outage == 0) failed else down,
      certificates' = certificates, lastAnswer' = lastAnswer, event' = EndBlock(block),
    }

  action step = any { order, certify, heartbeat, endBlock }

  /// Early certificates come last in their block. They have a step of their own, because they make timeouts rare.
  action stepWithEarlyVerdicts = match event {
    | CertifyEarly(_) => any { certifyEarly, endBlock }
    | _ => any { order, certify, heartbeat, certifyEarly, endBlock }
  }

  /// Every verdict and output that counts is what a serial run of the committed bundles gives.
  val serial = log.indices().forall(i => log[i].legs.indices().forall(k =>
    val g = log[i].legs[k]
    g.verdict == "" or {
      val value = log.counter(log.before(i, g.rollup).map(j => log.fact(j, g.rollup)), g.rollup)
      if (value <= g.limit) g.verdict == "YES" and g.output == value + g.effect(log[i].inputOf(k)) else g.verdict == "NO"
    }))

  /// I18: Every bundle is decided in fewer than MAX_WAIT ticks.
  val bounded = log.select(b => b.status == "PENDING" and now - b.ordered.tick() >= MAX_WAIT) == []

  /// I18: A bundle awaits a rollup that it does not touch, and no other, in fewer than TIMEOUT + GRACE ticks.
  val isolated = log.select(b => EXTERNAL.exists(r => b.foreign.get(r) >= TIMEOUT + GRACE)) == []

  /// Neither fast blocks nor a halt make a bundle overdue in fewer than TIMEOUT blocks, or within TIMEOUT - 1 times
  /// IDLE_MS, less the uncounted time of the bundle's block.
  val enoughTime = log.select(b => and {
    b.isOverdue(now),
    block.height - b.ordered.height < TIMEOUT or
      block.time - b.ordered.time + b.ordered.uncountedTime * IDLE_MS / 1000 <= (TIMEOUT - 1) * IDLE_MS,
  }) == []

  val safe = serial and bounded and isolated and enoughTime
}
