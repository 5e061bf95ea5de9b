package trace

import (
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Options restrict what is drawn. The zero value draws everything.
type Options struct {
	// Chapters is the length of a trace. A chapter has up to 12 steps, 5 on
	// average. 0 means DefaultChapters. A negative value draws the number, for
	// traces of up to MaxSteps steps.
	Chapters int
	// Orders lists the orders to draw from. Nil means all.
	Orders []Order
	// AutoDrive excludes traces with ManualDrive.
	AutoDrive bool
	// Calm excludes all faults: only updates and time remain.
	Calm bool
	// Faults names the provider faults that occur in every trace. All others
	// are excluded. Nil draws a selection.
	Faults []string
	// Stream draws few slots, one desired state, and many events and calls of
	// the bootstrap.
	Stream bool
	// Harmless draws only faults that delay an attempt and never end it. Each
	// desired state is reached before the next update. So the provider has the
	// same effects as without faults.
	Harmless bool
	// Aims lists the cells for Aim steps. Nil means no such steps.
	Aims []Cell
	// FoldOnly is set as Config.FoldOnly in some traces. It may be nil.
	FoldOnly func(*provisioning.ClusterDriver, time.Time) error
	// FoldEach is set as Config.FoldEach in all traces.
	FoldEach func(*provisioning.ClusterDriver, time.Time, int, func(*provisioning.ClusterState) error) error
	// MaxInFlight is the largest limit to draw. 0 means 3. Negative means no
	// limit.
	MaxInFlight int
}

// DefaultChapters keeps traces short enough to read.
const DefaultChapters = 4

// MaxSteps is the maximum number of steps of a trace.
const MaxSteps = 200

// One group name is the prefix of another, and w-1 is both a group and a slot.
var groupNames = []provisioning.NodeGroupID{"w", "w-1", "x"}

const (
	maxCount = 4
	maxSurge = 2
)

// Slots lists all slots that a trace can have, in slot order.
var Slots = func() []provisioning.LogicalNodeID {
	var slots []provisioning.LogicalNodeID
	for _, group := range groupNames {
		for index := range maxCount + maxSurge {
			slots = append(slots, provisioning.NewLogicalNodeID(group, index))
		}
	}
	return slots
}()

var operations = []provisioning.OperationKind{provisioning.CreateLease, provisioning.LookupEndpoint, provisioning.StartBootstrap,
	provisioning.BootstrapConvergenceObserved, provisioning.CancelBootstrap, provisioning.DestroyLease, provisioning.DrainNode}

// durations are the durations of faults. The operation timeout is 30 s or 120
// s, so some faults outlast it and some do not. Repeated creates run out of time after
// 180 s and after 543 s. A slow call must not end at such a moment, because the order
// of two events at the same time is not defined.
var durations = []time.Duration{time.Nanosecond, 5 * time.Second, 29 * time.Second, 40 * time.Second, 181300 * time.Millisecond, 400 * time.Second}

// maxFault is the longest duration of a fault.
const maxFault = 10 * time.Minute

// faults lists the faults of the provider. Each trace uses a random selection.
// If every trace used all of them, traces would look alike and few would have
// many faults of one kind.
var faults = []struct {
	name     string
	outcomes func(t *rapid.T) []fakebackend.Outcome
}{
	{"refusals", func(t *rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Rejected(), fakebackend.OutOfCapacity(), fakebackend.Quota(), fakebackend.Error(), fakebackend.RetryAfter(drawDuration(t))}
	}},
	{"lost answers", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Ambiguous(), fakebackend.DoneAmbiguous(), fakebackend.DoneError()}
	}},
	{"hangs", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Hang(), fakebackend.DoneHang()}
	}},
	{"slowness", func(t *rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Slow(drawDuration(t)), fakebackend.DoneSlow(drawDuration(t))}
	}},
	{"late effects", func(t *rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Late(drawDuration(t))}
	}},
	{"panics", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Panic(), fakebackend.DonePanic()}
	}},
	{"losses", func(t *rapid.T) []fakebackend.Outcome {
		d := rapid.SampledFrom([]time.Duration{0, 5 * time.Second, time.Minute, maxFault}).Draw(t, "lives for")
		return []fakebackend.Outcome{fakebackend.Lost(), fakebackend.Dead(), fakebackend.Vanish(d), fakebackend.SpotLoss(d)}
	}},
	{"refused submissions", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Refuse()}
	}},
	{"work", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.Busy()}
	}},
	{"slow endpoints", func(*rapid.T) []fakebackend.Outcome {
		return []fakebackend.Outcome{fakebackend.OKNoEndpoint(), fakebackend.NotReady()}
	}},
}

func drawDuration(t *rapid.T) time.Duration { return rapid.SampledFrom(durations).Draw(t, "duration") }

// stepGroups lists the faults that do not come from the provider.
var stepGroups = []struct {
	name     string
	kinds    []Kind
	harmless bool
}{
	{"events", []Kind{Event, Event, Event, Event, Event}, true}, // drawEvent selects the event
	{"old news", []Kind{Redeliver}, true},
	{"lost reports", []Kind{LoseReports}, false},
	{"silent removals", []Kind{Remove}, false},
	{"silent deaths", []Kind{Kill}, false},
	{"leaks", []Kind{Leak}, false},
	{"lists", []Kind{List, List, Through}, true},
	{"clock trouble", []Kind{Back, Leap}, true},
	{"wrong updates", []Kind{Refused, Resubmit}, true},
	{"updates during a pass", []Kind{UpdateDuring}, false},
	{"broken passes", []Kind{BreakPass}, true},
	{"needless passes", []Kind{Trigger}, true},
	{"pauses", []Kind{Pause, Resume, Resume}, true},
	{"replacements", []Kind{Replace}, false},
}

// rollouts are the steps of a trace with rollouts.
var rollouts = []Kind{Update, Retry}

// harmless reports whether an outcome can neither end an attempt nor make a
// second machine.
func (c Config) harmless(operation provisioning.OperationKind, o fakebackend.Outcome) bool {
	word, _, _ := strings.Cut(o.String(), "=")
	switch word {
	case "lost", "dead", "vanish", "spot-loss":
		return false
	case "capacity":
		return operation != provisioning.CreateLease && operation != provisioning.StartBootstrap && operation != provisioning.BootstrapConvergenceObserved
	case "definite", "quota", "retry-after", "error", "done-error": // refusing these operations ends the attempt
		return operation != provisioning.StartBootstrap && operation != provisioning.BootstrapConvergenceObserved
	case "late":
		return operation != provisioning.CreateLease || c.Class != fakebackend.Label
	}
	return true
}

// Draw draws a trace.
func Draw(t *rapid.T, o Options) Trace {
	return rapid.Custom(func(t *rapid.T) Trace { return drawTrace(t, o) }).Draw(t, "trace")
}

// palette restricts what a trace uses. It is drawn first, so that a trace has
// many steps of a few kinds instead of a few of every kind.
type palette struct {
	groups   []provisioning.NodeGroupID
	count    int // largest count of a group
	kinds    []Kind
	outcomes []int // indices in faults
	// operations are those that may get a fault.
	operations []provisioning.OperationKind
	rollouts   bool // groups may have a policy
	policies   bool // and a Health and a Capacity
	harmless   bool
	aims       []Cell
	config     *Config
}

func drawTrace(t *rapid.T, o Options) Trace {
	tr := Trace{Config: drawConfig(t, o)}
	p := palette{kinds: []Kind{Update, Due, Due, Due, Through, Through}, harmless: o.Harmless, aims: o.Aims, config: &tr.Config}
	p.groups = groupNames[:rapid.IntRange(1, len(groupNames)).Draw(t, "groups")]
	p.count = rapid.IntRange(1, maxCount).Draw(t, "largest count")
	p.operations = operations
	if o.Stream {
		tr.Config.ManualBootstrap = true
		p.groups, p.count = groupNames[:1], min(p.count, 2)
		p.operations = operations[2:] // StartBootstrap and later
		p.kinds = []Kind{Event, Event, Event, Event, Due, Through}
	}
	if !o.Calm {
		for i, f := range faults {
			if slices.Contains(o.Faults, f.name) || o.Faults == nil && rapid.Bool().Draw(t, f.name) {
				p.outcomes = append(p.outcomes, i)
			}
		}
		for _, g := range stepGroups {
			if (g.harmless || !o.Harmless) && rapid.Bool().Draw(t, g.name) {
				p.kinds = append(p.kinds, g.kinds...)
			}
		}
		if p.rollouts = !o.Harmless && !o.Stream && rapid.Bool().Draw(t, "rollouts"); p.rollouts {
			p.kinds = append(p.kinds, rollouts...)
			p.policies = rapid.Bool().Draw(t, "health and capacity")
		}
	}
	if o.Aims != nil && !o.Harmless && tr.Config.Order != AtOnce && rapid.Bool().Draw(t, "aims") {
		p.kinds = append(p.kinds, slices.Repeat([]Kind{Aim}, 16)...)
	}
	if tr.Config.ManualBootstrap {
		p.kinds = append(p.kinds, Event, Event, Event)
	}
	if tr.Config.ManualDrive {
		p.kinds = append(p.kinds, Work, Pass, Pass, Pass, Drive)
	}
	tr.First = p.drawGroups(t)
	if o.Stream {
		tr.First = []Group{{ID: p.groups[0], Count: p.count, Image: "a"}}
	}
	if p.outcomes != nil { // script some faults at the start
		script := rapid.Custom(func(t *rapid.T) Step { return p.drawStep(t, []Kind{Script}) })
		tr.Steps = rapid.SliceOfN(script, 0, 12).Draw(t, "scripts")
		p.kinds = append(p.kinds, Script, Script, Script, Script, Release)
	}
	chapters := o.Chapters
	switch {
	case chapters == 0:
		chapters = DefaultChapters
	case chapters < 0: // mostly short traces, because more of them fit into a run
		chapters = rapid.SampledFrom([]int{DefaultChapters, DefaultChapters, 12, 60}).Draw(t, "chapters")
	}
	step := rapid.Custom(func(t *rapid.T) Step { return p.drawStep(t, p.kinds) })
	for range chapters {
		tr.Steps = append(tr.Steps, rapid.SliceOfN(step, 0, 12).Draw(t, "steps")...)
	}
	if p.harmless {
		tr.Steps = p.settled(tr.Steps)
	}
	tr.Steps = tr.Steps[:min(len(tr.Steps), MaxSteps)]
	if !tr.Config.limited() {
		// Only the stage deadline recovers from a lost report (R15). Without it
		// every report must arrive.
		tr.Steps = slices.DeleteFunc(tr.Steps, func(s Step) bool { return s.Kind == LoseReports })
	}
	return tr
}

// settled adds a Settle step before each update and removes steps that could
// end an attempt.
func (p *palette) settled(steps []Step) []Step {
	var all []Step
	for _, s := range steps {
		switch {
		case s.Kind == Update:
			all = append(all, Step{Kind: Settle})
		case (s.Kind == Script || s.Kind == Release) && !p.config.harmless(s.Operation, s.Outcome):
			continue
		}
		all = append(all, s)
	}
	return all
}

// limited reports whether every bootstrap has a deadline.
func (c Config) limited() bool {
	for _, p := range c.GroupRetry {
		if p.BootstrapTimeout < 0 {
			return false
		}
	}
	return c.Retry.BootstrapTimeout >= 0
}

func drawConfig(t *rapid.T, o Options) Config {
	c := Config{
		Class:        rapid.SampledFrom([]fakebackend.Class{fakebackend.Token, fakebackend.Name, fakebackend.Label}).Draw(t, "class"),
		Lag:          rapid.SampledFrom([]time.Duration{0, 5 * time.Second, 45 * time.Second}).Draw(t, "lag"),
		Settle:       rapid.SampledFrom([]time.Duration{0, 20 * time.Second, 200 * time.Second}).Draw(t, "settle"),
		Retry:        drawPolicy(t),
		FirstAttempt: rapid.SampledFrom([]provisioning.NodeAttemptID{0, 1, 1000}).Draw(t, "first attempt"),
		Seed:         rapid.Uint64Range(0, 1<<16).Draw(t, "seed"),
		Drains:       rapid.Bool().Draw(t, "drains"),
		Silent:       rapid.Bool().Draw(t, "silent"),
	}
	if rapid.Bool().Draw(t, "override") {
		own := drawPolicy(t)
		own.MaxRestartDelay = max(own.MaxRestartDelay, own.MaxDelay) // 0 would mean that of c.Retry
		c.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"w-1": own}
	}
	c.ManualBootstrap = rapid.Bool().Draw(t, "manual bootstrap")
	if !c.ManualBootstrap {
		c.JoinAfter = rapid.SampledFrom([]time.Duration{0, 7 * time.Second, 20 * time.Second}).Draw(t, "join after")
	}
	orders := o.Orders
	if orders == nil {
		orders = []Order{OldestFirst, NewestFirst, AnyOrder, AtOnce}
	}
	c.Order = rapid.SampledFrom(orders).Draw(t, "order")
	if most := o.MaxInFlight; most >= 0 {
		if most == 0 {
			most = 3
		}
		c.MaxInFlight = rapid.IntRange(0, most).Draw(t, "max in flight")
	}
	if !o.AutoDrive {
		c.ManualDrive = rapid.Bool().Draw(t, "manual drive")
	}
	c.FoldEach = o.FoldEach
	if o.FoldOnly != nil && rapid.Bool().Draw(t, "fold alone") {
		c.FoldOnly = o.FoldOnly
	}
	if o.Harmless { // otherwise a long delay ends the attempt
		c.Retry.AmbiguousCreateTimeout, c.Retry.EndpointTimeout, c.Retry.BootstrapTimeout = -1, -1, -1
		for group, policy := range c.GroupRetry {
			policy.AmbiguousCreateTimeout, policy.EndpointTimeout, policy.BootstrapTimeout = -1, -1, -1
			c.GroupRetry[group] = policy
		}
	}
	return c
}

func drawPolicy(t *rapid.T) provisioning.RetryPolicy {
	pick := func(label string, of ...time.Duration) time.Duration { return rapid.SampledFrom(of).Draw(t, label) }
	return provisioning.RetryPolicy{
		InitialDelay:          pick("initial", time.Second, 250*time.Millisecond, 5*time.Second),
		MaxDelay:              pick("max", 60*time.Second, 8*time.Second),
		MaxRestartDelay:       pick("max restart", 0, 5*time.Minute),
		Jitter:                rapid.SampledFrom([]float64{-1, 0.5, 0.9}).Draw(t, "jitter"),
		OperationTimeout:      pick("timeout", 30*time.Second, 120*time.Second),
		EndpointProbeInterval: pick("probe", 5*time.Second, time.Second),
		EndpointTimeout:       pick("endpoint timeout", 10*time.Minute, -1, 30*time.Second),
		BootstrapTimeout:      pick("bootstrap timeout", 20*time.Minute, -1, 45*time.Second),
		StableAfter:           pick("stable after", 10*time.Minute, time.Second),
		CancelLimit:           rapid.SampledFrom([]int{5, 1, -1}).Draw(t, "cancel limit"),
		MaxRetryAfter:         pick("max retry after", time.Hour, 50*time.Second),
		DrainTimeout:          pick("drain timeout", 10*time.Minute, 20*time.Second),

		AmbiguousCreateTimeout: pick("ambiguous timeout", 0, 40*time.Second),
	}
}

// drawGroups draws a desired state.
func (p *palette) drawGroups(t *rapid.T) []Group {
	var groups []Group
	for _, id := range p.groups {
		if rapid.IntRange(0, 4).Draw(t, "has "+string(id)) == 0 {
			continue
		}
		g := Group{ID: id, Count: rapid.IntRange(0, p.count).Draw(t, "count")}
		images := []string{"a", "b"}
		if p.rollouts {
			if g.Rollout = drawRollout(t); g.Rollout.HaltAfter > 0 { // without a limit, there would be attempts without end
				images = append(images, BrokenImage)
			}
		}
		if p.policies {
			g.Health, g.Market = drawHealth(t, g.Rollout), drawMarket(t, g.Rollout)
		}
		g.Image = rapid.SampledFrom(images).Draw(t, "image")
		groups = append(groups, g)
	}
	if len(groups) > 1 && rapid.Bool().Draw(t, "the other way round") {
		slices.Reverse(groups)
	}
	return groups
}

func drawRollout(t *rapid.T) provisioning.Rollout {
	r := provisioning.Rollout{MaxUnavailable: provisioning.Share(rapid.IntRange(0, 2).Draw(t, "unavailable")),
		Surge: provisioning.Share(rapid.IntRange(0, maxSurge).Draw(t, "surge"))}
	if r != (provisioning.Rollout{}) {
		r.MinReadySeconds = rapid.SampledFrom([]int{0, 15}).Draw(t, "min ready")
		r.HaltAfter = rapid.IntRange(0, 3).Draw(t, "halt after")
	}
	return r
}

func (p *palette) drawStep(t *rapid.T, kinds []Kind) Step {
	s := Step{Kind: rapid.SampledFrom(kinds).Draw(t, "kind")}
	switch s.Kind {
	case Update, UpdateDuring:
		s.Groups = p.drawGroups(t)
	case Refused:
		s.Groups = p.drawGroups(t)
		s.Refusal = Refusal(rapid.IntRange(0, int(refusals)-1).Draw(t, "refusal"))
	case Script, Release:
		s.Slot = p.drawSlot(t)
		s.Operation, s.Outcome = p.drawCall(t, s.Kind)
		s.N = rapid.IntRange(1, 4).Draw(t, "times")
	case Remove, Kill, Replace:
		s.Slot = p.drawSlot(t)
	case Leak:
		s.Slot = p.drawSlot(t)
		s.Leaked = Leaked(rapid.IntRange(0, int(leaks)-1).Draw(t, "leaked"))
	case List:
		s.D = rapid.SampledFrom([]time.Duration{0, 0, 30 * time.Second, 4 * time.Minute}).Draw(t, "takes")
		if !p.harmless {
			s.N = rapid.SampledFrom([]int{0, 0, 0, 1, 2, 4}).Draw(t, "missing")
		}
	case Event:
		s.Slot = p.drawSlot(t)
		s.Event = p.drawEvent(t)
		if s.Event.Kind == provisioning.LeaseEnds {
			s.D = rapid.SampledFrom([]time.Duration{2 * time.Minute, 0, 30 * time.Second, maxFault}).Draw(t, "ends in")
		}
		s.Age = rapid.SampledFrom([]int{0, 0, 0, 0, 1, 2, -1}).Draw(t, "age")
		s.DeadSession = rapid.IntRange(0, 4).Draw(t, "dead session") == 4
	case Redeliver:
		s.Slot = p.drawSlot(t)
		s.N = rapid.IntRange(1, 30).Draw(t, "how many")
	case Aim:
		s.Cell = p.drawCell(t)
		s.N = rapid.IntRange(0, 1).Draw(t, "way")
	case LoseReports:
		s.Slot = p.drawSlot(t)
		s.N = rapid.IntRange(1, 3).Draw(t, "how many")
	case Due:
		s.D = time.Duration(rapid.SampledFrom([]int{0, 0, 1, -1}).Draw(t, "nanoseconds beyond"))
	case Leap:
		s.D = rapid.SampledFrom([]time.Duration{time.Nanosecond, time.Second, 31 * time.Second, 121 * time.Second, time.Hour, 25 * time.Hour}).Draw(t, "leap")
	case Through:
		s.D = rapid.SampledFrom([]time.Duration{time.Second, 10 * time.Second, time.Minute, 15 * time.Minute}).Draw(t, "time")
	case Back:
		s.D = rapid.SampledFrom([]time.Duration{time.Nanosecond, time.Second, time.Minute, 24 * time.Hour}).Draw(t, "back")
	case BreakPass:
		s.N = rapid.IntRange(1, 4).Draw(t, "call")
	case Work:
		s.N = rapid.IntRange(1, 3).Draw(t, "pieces")
	}
	return s
}

// drawCell adds two draws, because rapid prefers the first values of a range,
// and all cells should occur.
func (p *palette) drawCell(t *rapid.T) Cell {
	n := len(p.aims)
	draw := rapid.IntRange(0, n-1)
	return p.aims[(draw.Draw(t, "cell")+37*draw.Draw(t, "cell"))%n]
}

func (p *palette) drawSlot(t *rapid.T) provisioning.LogicalNodeID {
	return provisioning.NewLogicalNodeID(rapid.SampledFrom(p.groups).Draw(t, "group"), rapid.IntRange(0, p.count-1).Draw(t, "index"))
}

// drawCall draws an operation and an outcome of the faults selected for this
// trace. If the outcome fits only one operation, it returns that one.
func (p *palette) drawCall(t *rapid.T, kind Kind) (provisioning.OperationKind, fakebackend.Outcome) {
	operation := rapid.SampledFrom(p.operations).Draw(t, "operation")
	o := rapid.SampledFrom(faults[rapid.SampledFrom(p.outcomes).Draw(t, "fault")].outcomes(t)).Draw(t, "outcome")
	if kind == Release && !Ends(o) {
		return operation, fakebackend.OK()
	}
	for _, fitting := range operations {
		if o.Fits(operation) != nil && o.Fits(fitting) == nil {
			operation = fitting
		}
	}
	return operation, o
}

// Ends reports whether a hanging call can end with this outcome.
func Ends(o fakebackend.Outcome) bool {
	switch o {
	case fakebackend.Hang(), fakebackend.DoneHang(), fakebackend.Refuse():
		return false
	}
	for _, d := range durations {
		if o == fakebackend.Slow(d) || o == fakebackend.DoneSlow(d) {
			return false
		}
	}
	return true
}

// The stages that a bootstrap reports while it runs and at its end.
var (
	progressStages = []provisioning.BootstrapStage{provisioning.BootstrapStageCreated, provisioning.BootstrapStageSSHConnecting,
		provisioning.BootstrapStageSSHReady, provisioning.BootstrapStageStdoutStreaming, provisioning.BootstrapStageBootChecking,
		provisioning.BootstrapStageSwactorStarting, provisioning.BootstrapStageWaitingForSwactorJoin}
	endStages = []provisioning.BootstrapStage{provisioning.BootstrapStageConverged, provisioning.BootstrapStageClosed,
		provisioning.BootstrapStageCancelled, provisioning.BootstrapStageSSHConnectFailed, provisioning.BootstrapStageBootCheckFailed,
		provisioning.BootstrapStageStartFailed, provisioning.BootstrapStageSwactorJoinFailed, provisioning.BootstrapStageStreamError}
)

func (p *palette) drawEvent(t *rapid.T) EventWord {
	words := []string{"join", "join", "join", "stage", "end", "end", "lost", "another", "close", "failure", "suspected", "alive", "retired", "ends",
		"expected", "exited", "exited", "unproven", "proven", "broken"}
	if p.harmless {
		words = []string{"join", "stage"}
	}
	progress := func(stages []provisioning.BootstrapStage) EventWord {
		return EventWord{Kind: provisioning.BootstrapProgress, Stage: rapid.SampledFrom(stages).Draw(t, "stage")}
	}
	switch rapid.SampledFrom(words).Draw(t, "event") {
	case "join":
		return EventWord{Kind: provisioning.SwactorJoined}
	case "another":
		return EventWord{Kind: provisioning.SwactorJoined, Agent: "somebody-else"}
	case "close":
		return EventWord{Kind: provisioning.BootstrapClosed}
	case "failure":
		return EventWord{Kind: provisioning.BootstrapFailed}
	case "lost":
		return EventWord{Kind: provisioning.NodeLost}
	case "expected":
		return EventWord{Kind: provisioning.EndExpected}
	case "unproven":
		return EventWord{Kind: provisioning.NodeUnproven}
	case "proven":
		return EventWord{Kind: provisioning.NodeProven}
	case "broken":
		return EventWord{Kind: provisioning.AgentFailed}
	case "exited":
		return EventWord{Kind: provisioning.NodeLost, Exit: rapid.SampledFrom([]string{"0", "1"}).Draw(t, "status"), Last: rapid.Bool().Draw(t, "last job")}
	case "suspected":
		return EventWord{Kind: provisioning.NodeSuspected, In: rapid.SampledFrom([]time.Duration{0, 5 * time.Second, maxFault}).Draw(t, "tolerance")}
	case "alive":
		return EventWord{Kind: provisioning.NodeAlive}
	case "retired":
		return EventWord{Kind: provisioning.RetireRequested}
	case "ends":
		return EventWord{Kind: provisioning.LeaseEnds}
	case "end":
		return progress(endStages)
	}
	return progress(progressStages)
}
