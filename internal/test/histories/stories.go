// This file builds the judge, whose stories reach the packages above the core: members, pools and scalers.

package main

import (
	"path/filepath"
	"slices"
)

// judgeDir is relative to the root of the module.
const judgeDir = "internal/test/sim/judge"

// judgeFlags make the test binary of the judge behave like the program in the directory play.
var judgeFlags = []string{"-test.run", "^TestTranscripts$"}

// judgeIn returns the player of the judge. A few stories in a thousand vary between runs, because two goroutines, or two
// cases of a select, are ready at the same virtual instant.
func judgeIn(dir string) player {
	p := playerIn(dir, judgeFlags...)
	p.replays = 30
	return p
}

// judge is the judge in a working tree. It imports many internal packages, so each commit is built with its own. A change of
// its stories therefore shows as a difference too.
type judge struct{ moduleDir string }

func (j judge) buildWorkingTree(dir string, flags ...string) (player, error) {
	p := judgeIn(dir)
	return p, buildJudge(j.moduleDir, p.binary, flags...)
}

func (j judge) buildCommit(revision, cache string) (player, error) {
	commit, err := findCommit(j.moduleDir, revision)
	if err != nil {
		return player{}, err
	}
	dir, err := commit.dirIn(filepath.Join(cache, "judge"), nil)
	if err != nil {
		return player{}, err
	}
	p := judgeIn(dir)
	return p, commit.buildOnce(p.binary, func(tree, binary string) error { return buildJudge(tree, binary) })
}

func buildJudge(moduleDir, binary string, flags ...string) error {
	args := []string{"test", "-c", "-trimpath", "-buildvcs=false", "-vet=off", "-tags", "proof,scripts", "-o", binary}
	_, err := output(filepath.Join(moduleDir, judgeDir), "go", slices.Concat(args, flags)...)
	return err
}
