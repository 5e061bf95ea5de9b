//go:build proof

// This file says how often each test loses work or data. Without it, a change that made a limit apply in every story would pass.
// A ceiling may only fall, which TestCeilingsOnlyFall checks against the history of this file.

package judge

// measured has what a run of each test with the usual seed has counted: its number of stories, and how many of them met each loss.
// A loss that is not listed had a count of 0. The ceilings follow from these counts by mostExpected. This command prints the counts:
//
//	go test -tags proof ./internal/test/sim/judge -run TestProp_Founders -verify -v -timeout 1h
//
// Write down only what a run has counted, and replace a line when a repair or a longer run has lowered its ceilings.
var measured = map[string]measurement{
	// These are runs of the full form.
	"Clusters/drawn":        {1000, counts{slowCommand: 180, loneMember: 44, forgottenMember: 24, unseenFailure: 13, brokenMajority: 7, stuckShards: 7, disarmedMember: 2, failedFounding: 2, lossInTurn: 1}},
	"Coincidences":          {500, counts{copyOfIdleRun: 12, slowCommand: 11, briefTrial: 6, loneMember: 5, blindOutage: 4, drainInOutage: 4, unseenFailure: 3, copyOfNewRun: 2}},
	"Founders":              {500, counts{loneMember: 21, slowCommand: 21, brokenMajority: 4, disarmedMember: 1, failedFounding: 1}},
	"JobSystem":             {250, counts{briefTrial: 16, agedUnseen: 4}},
	"KeptDisksServeAgain":   {1000, counts{loneMember: 83, slowCommand: 31, forgottenMember: 23, unseenFailure: 12, disarmedMember: 4, stuckShards: 4, brokenMajority: 2, failedFounding: 2, earlyBackup: 1}},
	"Switchovers":           {500, counts{unreplicatedWrite: 32, brokenReplica: 10}},
	"QueuesThatCannotClose": {200, counts{briefTrial: 15, agedUnseen: 3, cutOutlastsDrain: 2}},

	"Images/fixed/crashing":     {100, nil},
	"Images/fixed/flaky":        {100, counts{missedImage: 18}},
	"Images/fixed/freezing":     {100, counts{missedImage: 16}},
	"Images/fixed/good":         {100, counts{haltedGoodImage: 3}},
	"Images/fixed/invalid":      {100, nil},
	"Images/fixed/mute":         {100, nil},
	"Images/fixed/short-lived":  {100, counts{missedImage: 4}},
	"Images/pool/crashing":      {100, counts{briefTrial: 6, missedImage: 4}},
	"Images/pool/flaky":         {100, counts{lateDeath: 55, missedImage: 28, briefTrial: 16}},
	"Images/pool/freezing":      {100, counts{briefTrial: 13, missedImage: 7}},
	"Images/pool/good":          {100, counts{haltedGoodImage: 10}},
	"Images/pool/invalid":       {100, counts{missedImage: 1}},
	"Images/pool/mute":          {100, counts{missedImage: 3}},
	"Images/pool/quitting":      {100, counts{briefTrial: 7, missedImage: 2}},
	"Images/pool/short-lived":   {100, counts{briefTrial: 39, missedImage: 26, lateDeath: 12, deathsInWaves: 4}},
	"Images/scaler/crashing":    {100, counts{briefTrial: 16, missedImage: 7, agedUnseen: 1}},
	"Images/scaler/flaky":       {100, counts{lateDeath: 48, briefTrial: 20, missedImage: 17}},
	"Images/scaler/freezing":    {100, counts{briefTrial: 10, missedImage: 2, agedUnseen: 1}},
	"Images/scaler/good":        {100, counts{haltedGoodImage: 10}},
	"Images/scaler/hanging":     {100, counts{briefTrial: 49, missedImage: 7}},
	"Images/scaler/idle":        {100, counts{briefTrial: 8, missedImage: 2}},
	"Images/scaler/invalid":     {100, counts{missedImage: 1}},
	"Images/scaler/mute":        {100, counts{missedImage: 1}},
	"Images/scaler/quitting":    {100, counts{briefTrial: 15, agedUnseen: 1, missedImage: 1}},
	"Images/scaler/short-lived": {100, counts{briefTrial: 64, missedImage: 37, lateDeath: 7, agedUnseen: 6, deathsInWaves: 3}},
	"Images/scaler/unconnected": {100, counts{briefTrial: 12, missedImage: 2}},

	// These runs played only the first stories of the full form, so their ceilings are wider than a whole run would make them.
	"AgentsThatSeemBusy":         {40, counts{briefTrial: 1}},
	"BillOfATaskEnds":            {500, counts{slowCommand: 24, unluckyTask: 4, unstoredSuccess: 4, replacedSidecar: 2}},
	"BlockedJobs":                {40, counts{briefTrial: 2}},
	"ConditionsAreTrue":          {150, counts{slowCommand: 8, forgottenMember: 3, brokenMajority: 2, loneMember: 2, disarmedMember: 1, stuckShards: 1, unseenFailure: 1}},
	"DeafAgents":                 {40, counts{briefTrial: 1}},
	"Doubts":                     {200, counts{slowCommand: 8, loneMember: 4, copyOfIdleRun: 2, forgottenMember: 2, briefTrial: 1, brokenReplica: 1, copyOfNewRun: 1, orphanedJob: 1, unseenFailure: 1, unstoredSuccess: 1}},
	"FailingAgents":              {60, counts{briefTrial: 9, agedUnseen: 1}},
	"FallbackThatStopsWorking":   {40, counts{briefTrial: 3}},
	"FullQueue":                  {40, nil},
	"G16NoWorkIsKilled":          {300, nil},
	"G16OverPhonehome":           {120, nil},
	"JobService":                 {120, counts{briefTrial: 7}},
	"JobThatEndsEachAgent":       {40, counts{briefTrial: 2}},
	"Manager":                    {100, counts{slowCommand: 4, forgottenMember: 1, unreplicatedWrite: 1}},
	"MembersWithAnEarlierScript": {150, counts{slowCommand: 17, loneMember: 7, unseenFailure: 2, stuckShards: 1}},
	"NamedAgents":                {60, counts{briefTrial: 3}},
	"PostponedStops/pool":        {25, nil},
	"PostponedStops/scaler":      {25, counts{briefTrial: 4}},
	"ProgramsChangeInPlace":      {300, counts{slowCommand: 21, loneMember: 14, forgottenMember: 3, brokenMajority: 1, stuckShards: 1, unseenFailure: 1}},
	"QueuesWithoutAList":         {40, counts{briefTrial: 1, cutOutlastsDrain: 1}},
	"ReloadsDuringChanges":       {100, counts{loneMember: 7, slowCommand: 5, forgottenMember: 1}},
	"ReloadsDuringTasks":         {100, counts{slowCommand: 6}},
	"Reserve/pool":               {50, counts{briefTrial: 3}},
	"Reserve/routed":             {50, counts{briefTrial: 2, agedUnseen: 1}},
	"Reserve/scaler":             {50, counts{briefTrial: 10}},
	"SeveralGroups":              {60, counts{briefTrial: 3}},
	"SharedCap":                  {40, nil},
	"Tasks/drawn":                {500, counts{slowCommand: 37, unstoredSuccess: 17, replacedSidecar: 6, doneWhileLeaving: 4, unluckyTask: 4}},
	"WarmMachinesUnderACap":      {40, nil},
	"WorkersThatNeedAHead/drawn": {200, counts{replacedHead: 23, slowCommand: 9, orphanedJob: 6, briefTrial: 2, failedFounding: 1, unseenFailure: 1}},

	// These are two seeds together.
	"Hooks": {150, counts{slowCommand: 12, unreplicatedWrite: 3, loneMember: 1, unstoredSuccess: 1}},

	// These are eight seeds together.
	"EveryKind": {2400, counts{briefTrial: 104, slowCommand: 68, lateDeath: 30, loneMember: 19, missedImage: 12, forgottenMember: 10, brokenMajority: 8, unseenFailure: 7, agedUnseen: 5, replacedSidecar: 5, replacedHead: 4, unreplicatedWrite: 3, disarmedMember: 2, doneWhileLeaving: 2, orphanedJob: 2, stuckShards: 2, unluckyTask: 2, unstoredSuccess: 2, brokenReplica: 1, drainInOutage: 1, headIsOff: 1}},

	"Defaults/fixed":     {150, nil},
	"Defaults/phonehome": {150, nil},
	"Defaults/pool":      {150, counts{briefTrial: 6}},
	"Defaults/scaler":    {100, counts{briefTrial: 12}},

	"LimitOnUnreplacedMachines/fixed":    {120, nil},
	"LimitOnUnreplacedMachines/pool":     {120, counts{briefTrial: 7}},
	"LimitOnUnreplacedMachines/programs": {60, counts{slowCommand: 4, loneMember: 2, forgottenMember: 1, stuckShards: 1}},
	"LimitOnUnreplacedMachines/scaler":   {60, counts{briefTrial: 9, agedUnseen: 1}},
}

// A limit that loses neither work nor data has only a cap, which is a number of stories in 1,000 too. Half of the tasks with a bound
// meet a hindered service, and a fifth of the switchovers a presumed spec.
const usualCap = 100

var unusualCaps = map[limit]int{hinderedService: 550, presumedSpec: 250}

// caps has the number of stories in 1,000 that may meet a loss in any test, however short its measured run was.
var caps = map[limit]int{
	lossInTurn:        5,
	unprovenCopy:      10,
	unreplicatedWrite: 120,
	blindRestart:      10,
	earlyBackup:       10,
	cutOutlastsDrain:  25,
	downHead:          25,
	headIsOff:         25,
	blindOutage:       25,
	drainInOutage:     25,
	earlyOutage:       25,
	doneWhileLeaving:  30,
	copyOfNewRun:      35,
	unreportedJob:     40,
	unluckyTask:       45,
	copyOfIdleRun:     45,
	brokenMajority:    60,
	disarmedMember:    60,
	failedFounding:    60,
	stuckShards:       60,
	deathsInWaves:     75,
	unstoredSuccess:   75,
	forgottenMember:   90,
	replacedSidecar:   90,
	unseenFailure:     90,
	orphanedJob:       110,
	loneMember:        115,
	replacedHead:      235,
	agedUnseen:        265,
	slowCommand:       335,
	briefTrial:        690,
	lateDeath:         725,
}
