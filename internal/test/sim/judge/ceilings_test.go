//go:build proof

// This file says how often a limit may lose work or data. Without it, a change that made a limit apply in every story would pass.

package judge

// ceilings has the number of stories in 1,000 that may meet each loss, in any one test. A loss that is not here may never
// occur. A ceiling may only fall, which TestCeilingsOnlyFall checks against the history of this file.
//
// The comments have the measured count, and the test that it comes from. A ceiling is the upper end of the 95% confidence
// interval of that count, so that another seed passes too. Lower it when a repair or a longer run allows that.
var ceilings = map[limit]int{
	// WorkersThatNeedAHead
	cutOutlastsDrain: 25,  // 0 in 150
	replacedHead:     235, // 13 in 90
	headIsOff:        25,  // 0 in 150
	downHead:         25,  // 0 in 150
	orphanedJob:      110, // 4 in 90

	// JobService
	unreportedJob: 40, // 0 in 100

	// Images, where each story has the bad image
	lateDeath:     725, // 13 in 25
	deathsInWaves: 75,  // 0 in 50
	agedUnseen:    265, // 2 in 25
	briefTrial:    690, // 12 in 25

	// Clusters
	unseenFailure:   90,  // 1 in 62
	slowCommand:     335, // 13 in 62
	brokenMajority:  60,  // 0 in 62
	failedFounding:  60,  // 0 in 62
	stuckShards:     60,  // 0 in 62
	disarmedMember:  60,  // 0 in 62
	forgottenMember: 90,  // 1 in 62

	// KeptDisksServeAgain
	earlyBackup: 10,  // 1 in 1000
	lossInTurn:  5,   // 0 in 1000
	loneMember:  115, // 92 in 1000

	// ProgramsChangeInPlace
	blindRestart: 10, // 2 in 1000

	// Tasks
	doneWhileLeaving:   30, // 2 in 250
	unstoredSuccess:    75, // 10 in 250
	unluckyTask:        45, // 4 in 250
	unluckyHalt:        15, // 0 in 250
	unseenOutageInTask: 15, // 0 in 250
	replacedSidecar:    90, // 3 in 100
}
