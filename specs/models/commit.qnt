// The atomic commit of atomicity.md: A8, A9, A13, A15, A55 and the bound of A25. README.md states the bounds.
// Each rollup has one counter. Executors compute honestly, but under any prediction and at any time.
// The names i and j stand for positions in the log l, k for the index of a leg g in a bundle b, and r for a rollup.
module commit {
  pure val EXTERNAL = Set(4, 5)  // Rollup 1 is embedded.
  pure val ROUTES = Set([1], [4], [1, 4], [4, 1], [4, 5], [5, 4], [5, 1], [5, 1, 4], [1, 5, 4])
  pure val MAX_BUNDLES = 7
  pure val GRACE = 6
  pure val BLOCKING = 7
  pure val BLOCKING_PERIODS = 3
  pure val EXTENDED_LIMIT = BLOCKING_PERIODS * BLOCKING - GRACE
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
    early: Set[str],      // The verdicts that were certified before that.
  }
  /// The time is in milliseconds. The last two fields are the system keys `clock_delay` and `clock_backlog`.
  type Block = { height: int, time: int, lagging: bool, delay: int, uncountedTime: int }
  /// The status is "PENDING", "COMMIT" or the reason of an abort. `within` is `decide_within`.
  /// An expired bundle times out together with one of its ancestors.
  type Bundle = { legs: List[Leg], ordered: Block, within: int, deadline: int, expired: bool, status: str }
  /// What a verdict assumes about one ancestor.
  type Fact = { bundle: int, commits: bool, input: int }
  /// The hash of A9c is taken to be injective, so the model keeps the facts themselves.
  type Assumption = { facts: Set[Fact], input: int }
  type Certificate = { bundle: int, leg: int, assumption: Assumption, verdict: str, output: int }
  type Event = Order(int) | Certify(Certificate) | Heartbeat(int) | EndBlock(Block)

  var log: List[Bundle]
  var certificates: Set[Certificate]
  var block: Block           // The block that is being executed.
  var suspended: int -> int  // The height at which each external rollup was suspended, or 0.
  var lastAnswer: int -> int // The latest tick at which a verdict of each external rollup was stored, or 0.
  var event: Event           // The last step, which the replay gives to the node.

  pure def tick(b: Block): int = b.height - b.delay / 1000
  val now = block.tick()

  pure def lesser(a: int, b: int): int = if (a < b) a else b

  /// A55: While a bundle waits, a block advances the clock by the uncounted time, but by at most one tick.
  pure def child(parent: Block, ms: int, lagging: bool, isWaiting: bool): Block =
    val uncounted = lesser(parent.uncountedTime + 1000 * ms / IDLE_MS, 1000 * CATCH_UP)
    val counted = if (lagging) 0 else lesser(uncounted, 1000)
    val units = if (counted < 4) 4 else counted
    { height: parent.height + 1, time: parent.time + ms, lagging: lagging,
      delay: parent.delay + (if (isWaiting) 1000 - units else 0),
      uncountedTime: if (isWaiting) uncounted - counted else 0 }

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

  /// Change each undecided bundle that needs a verdict and has bundle i as an ancestor.
  pure def updateQueue(l: List[Bundle], i: int, change: Bundle => Bundle): List[Bundle] =
    l.foldl([], (updated, b) =>
      val isQueued = b.legs.select(g => i.in(g.ancestors)) != []
      updated.append(if (isQueued and b.status == "PENDING" and b.within > 0) change(b) else b))

  /// A25d: The blocking limit starts again at tick h.
  pure def renew(b: Bundle, h: int): Bundle =
    val latest = b.ordered.tick() + lesser(b.within, BLOCKING_PERIODS * BLOCKING)
    val deadline = lesser(h + BLOCKING, latest)
    if (not(b.expired) and deadline > b.deadline) { ...b, deadline: deadline } else b

  /// A8d: Re-evaluate the undecided bundles in log order.
  pure def settle(start: List[Bundle], cs: Set[Certificate], current: Block): List[Bundle] =
    val h = current.tick()
    range(0, start.length()).foldl(start, (l, i) =>
      if (l[i].status != "PENDING") l
      else
        val b = range(0, l[i].legs.length()).foldl(l, (a, k) => a.collect(cs, h, i, k))[i]
        val verdicts = b.legs.indices().map(k => b.legs[k].verdict)
        val status = if ("NO".in(verdicts)) "NO" else if ("".in(verdicts)) "PENDING" else "COMMIT"
        l.replaceAt(i, { ...b, status: status }))

  /// A25d: Abort bundle i at tick h. Those behind it get time for new verdicts, or expire if they would lack it too.
  pure def timeOut(l: List[Bundle], i: int, h: int, suspensions: int -> int): List[Bundle] =
    val hasLackedTime = l[i].legs.select(g => g.verdict == "" and g.known > 0 and (h - g.known).in(1.to(GRACE - 1))) != []
    def hasAnswered(g) =
      not(g.rollup.in(EXTERNAL)) or (suspensions.get(g.rollup) == 0 and (g.verdict != "" or g.early != Set()))
    l.replaceAt(i, { ...l[i], status: "TIMEOUT" }).updateQueue(i, queued =>
      val b = if (queued.legs.select(g => not(hasAnswered(g))) == []) queued.renew(h) else queued
      if (hasLackedTime and b.deadline < h + GRACE) { ...b, deadline: h, expired: true } else b)

  /// A9b: An item that aborts at its own position has no deadline and is never an ancestor.
  pure def makeLeg(l: List[Bundle], r: int, op: str, limit: int): Leg =
    val open = l.before(l.length(), r).filter(j =>
      l[j].deadline > 0 and not(l.allDecided(l[j].leg(r).ancestors.union(Set(j)))))
    val writer = open.fold(-1, (a, j) => if (l[j].leg(r).op != "read" and j > a) j else a)
    val direct = open.filter(j => j == writer or (j > writer and op != "read"))
    { rollup: r, op: op, limit: limit, direct: direct, verdict: "", output: 0, known: 0, early: Set(),
      ancestors: direct.union(direct.map(j => l[j].leg(r).ancestors).flatten()) }

  /// The external rollups that a bundle needs and its descendant does not. If there are any, that is a bystander.
  pure def unshared(b: Bundle, descendant: Bundle): Set[int] =
    EXTERNAL.filter(r => b.legOn(r) >= 0 and descendant.legOn(r) < 0)

  /// A25: A new bundle shortens the deadlines of the ancestors whose bystander it is.
  pure def shorten(start: List[Bundle], b: Bundle): List[Bundle] =
    b.legs.foldl(start, (outer, g) => g.ancestors.fold(outer, (l, j) =>
      val limit = b.ordered.tick() + EXTENDED_LIMIT
      if (l[j].unshared(b) != Set() and l[j].deadline > limit) l.replaceAt(j, { ...l[j], deadline: limit }) else l))

  /// A25c: A bundle is due at tick h if it keeps a bystander waiting for a stalled rollup beyond the blocking limit.
  pure def expireStalled(start: List[Bundle], h: int, answers: int -> int, suspensions: int -> int): List[Bundle] =
    def lacks(b, r) = b.status == "PENDING" and b.legOn(r) >= 0 and b.leg(r).verdict == ""
    val stalled = EXTERNAL.filter(r => h - answers.get(r) >= BLOCKING and (suspensions.get(r) > 0 or
      start.select(b => lacks(b, r) and b.leg(r).known > 0 and h - b.leg(r).known >= BLOCKING) != []))
    start.select(b => b.deadline > 0).foldl(start, (outer, b) =>
      val ancestors = b.legs.foldl(Set(), (a, g) => a.union(g.ancestors))
      ancestors.fold(outer, (l, j) =>
        val isDue = l[j].deadline <= h + EXTENDED_LIMIT - BLOCKING and
          l[j].unshared(b).intersect(stalled).exists(r => lacks(l[j], r))
        if (isDue) l.replaceAt(j, { ...l[j], deadline: h }) else l))

  action init =
    val genesis = { height: 0, time: 0, lagging: false, delay: 0, uncountedTime: 0 }
    all {
      log' = [], certificates' = Set(), suspended' = EXTERNAL.mapBy(_ => 0), lastAnswer' = EXTERNAL.mapBy(_ => 0),
      block' = genesis.child(IDLE_MS, false, false), event' = EndBlock(genesis),
    }

  /// A client's bundle gets the next position.
  action order = all {
    // The last position is kept for a suspension, because the log would otherwise be full before one occurs.
    log.length() < MAX_BUNDLES - (if (EXTERNAL.exists(r => suspended.get(r) > 0)) 0 else 1),
    nondet route = ROUTES.oneOf()
    nondet ops = 0.to(2).setOfMaps(Set("read", "add", "copy")).oneOf()
    nondet limits = 0.to(2).setOfMaps(Set(0, 1, 3, 99)).oneOf()
    nondet wait = Set(6, 7, 24).oneOf()
    val legs = range(0, route.length()).foldl([], (a, k) =>
      a.append(log.makeLeg(route[k], if (k == 0 and ops.get(k) == "copy") "add" else ops.get(k), limits.get(k))))
    val within = if (route == [1]) 0 else wait
    val refused = route.select(r => r.in(EXTERNAL) and suspended.get(r) > 0) != []
    val b = log.append({ legs: legs, ordered: block, within: within, deadline: now + within, expired: false,
                         status: if (refused) "SUSPENDED" else "PENDING" }).settle(certificates, block)[log.length()]
    log' = if (b.status == "PENDING") log.shorten(b).append(b) else log.append({ ...b, deadline: 0 }),
    event' = Order(log.length()), certificates' = certificates, block' = block, suspended' = suspended,
    lastAnswer' = lastAnswer,
  }

  val waiting = tuples(log.indices(), 0.to(2)).filter(((i, k)) => and {
    log[i].status == "PENDING", k < log[i].legs.length(), log[i].legs[k].rollup.in(EXTERNAL),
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
    val b = log[target._1]
    val stored = if (g.known == 0) { ...g, early: g.early.union(Set(c.verdict)) } else g
    val updated = log.replaceAt(target._1, { ...b, legs: b.legs.replaceAt(target._2, stored) }).settle(cs, block)
    // A9d: The log stores neither a duplicate nor a verdict whose assumption is known to be false.
    val isStored = not(c.in(certificates)) and (g.known == 0 or updated[target._1].legs[target._2].verdict != "")
    all {
      certificates' = cs, log' = updated, event' = Certify(c),
      lastAnswer' = if (isStored) lastAnswer.set(g.rollup, now) else lastAnswer,
    },
    block' = block, suspended' = suspended,
  }

  /// A13c: A heartbeat for the previous height lifts an earlier suspension.
  action heartbeat =
    nondet r = EXTERNAL.oneOf()
    all {
      suspended.get(r) > 0, suspended.get(r) < block.height - 1, suspended' = suspended.set(r, 0),
      event' = Heartbeat(r), log' = log, certificates' = certificates, block' = block, lastAnswer' = lastAnswer,
    }

  /// A8f and A13: Time out in log order, and suspend the rollups that have been silent for the blocking limit.
  action endBlock =
    val result = range(0, log.length()).foldl((log.expireStalled(now, lastAnswer, suspended), suspended), (s, i) =>
      val b = s._1[i]
      if (b.status != "PENDING" or b.within == 0 or b.deadline > now) s
      else
        val late = b.legs.select(g =>
          g.verdict == "" and g.known > 0 and now - g.known >= BLOCKING and now - lastAnswer.get(g.rollup) >= BLOCKING)
        val suspensions = late.foldl(s._2, (m, g) => m.set(g.rollup, block.height))
        Tup(s._1.timeOut(i, now, suspensions).settle(certificates, block), suspensions))
    // Most blocks take a whole tick, so that short traces reach their deadlines.
    nondet pace = 0.to(9).oneOf()
    val ms = if (pace == 0) 2 else if (pace == 1) 300 else if (pace == 2) 60000 else IDLE_MS
    all {
      log' = result._1, suspended' = result._2, certificates' = certificates, event' = EndBlock(block),
      block' = block.child(ms, pace == 3, not(result._1.allDecided(log.indices()))), lastAnswer' = lastAnswer,
    }

  action step = any { order, certify, heartbeat, endBlock }

  /// Every verdict and output that counts is what a serial run of the committed bundles gives.
  val serial = log.indices().forall(i => log[i].legs.indices().forall(k =>
    val g = log[i].legs[k]
    g.verdict == "" or {
      val value = log.counter(log.before(i, g.rollup).map(j => log.fact(j, g.rollup)), g.rollup)
      if (value <= g.limit) g.verdict == "YES" and g.output == value + g.effect(log[i].inputOf(k)) else g.verdict == "NO"
    }))

  /// Every bundle is decided within `decide_within` ticks, or three blocking limits if it needs no executors.
  /// Few traces last that long, so this also checks the deadlines of the ancestors of such a bundle.
  val bounded = log.select(b =>
    val limit = b.ordered.tick() + (if (b.within == 0) BLOCKING_PERIODS * BLOCKING else b.within)
    val hasLateAncestor = b.within == 0 and b.legs[0].ancestors.exists(j =>
      log[j].status == "PENDING" and log[j].within > 0 and log[j].deadline > limit)
    b.status == "PENDING" and (now > limit or hasLateAncestor)) == []

  /// Neither fast blocks nor a halt bring a deadline closer than GRACE blocks and GRACE - 1 times IDLE_MS,
  /// less the uncounted time of the bundle's block. Only a stall or the timeout of an ancestor can abort it earlier.
  val enoughTime = log.select(b => and {
    b.status == "PENDING", b.within > 0, b.deadline <= now,
    block.height - b.ordered.height < GRACE or
      block.time - b.ordered.time + b.ordered.uncountedTime * IDLE_MS / 1000 <= (GRACE - 1) * IDLE_MS,
  }) == []

  val safe = serial and bounded and enoughTime
}
