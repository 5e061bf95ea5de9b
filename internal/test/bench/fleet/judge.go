//go:build linux

// This file prints the figures, and compares them with their targets.

package main

import (
	"fmt"
	"io"
	"slices"
	"time"
)

const (
	// maxGrowth is by how much the CPU time may grow faster than the fleet: ten times the machines may cost 15 times as much.
	maxGrowth       = 1.5
	maxKBPerMachine = 100
	// maxProgram is the CPU time for a steady machine with a program, over that for one without.
	maxProgram = 1.1
	// maxArchives is the memory that a deploy may add to the service, over the size of its archive.
	maxArchives = 4
)

// cores returns the share of one core that the steady fleet takes.
func (r result) cores() float64 {
	return r.phases[steady].cpu.Seconds() / r.phases[steady].wall.Seconds()
}

// machineHour returns the seconds of CPU time for one machine and one hour.
func (r result) machineHour() float64 { return r.cores() * time.Hour.Seconds() / float64(r.size) }

func printFigures(w io.Writer, results []result) {
	fmt.Fprintln(w, "| fleet | cores | CPU for a machine-hour | resident, steady / peak | CPU to bring up | `status` | `reload` | restart |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|---|---|")
	for _, r := range results {
		if p := r.phases; r.kind != overload {
			fmt.Fprintf(w, "| %v | %.2f | %.2f s | %d / %d MB | %.1f s | %d ms | %d ms | %d ms |\n", r, r.cores(), r.machineHour(),
				p[steady].residentKB>>10, max(p[reload].peakKB, p[down].peakKB)>>10, p[up].cpu.Seconds(),
				p[status].cpu.Milliseconds()/repeats, p[reload].cpu.Milliseconds()/repeats, p[restart].cpu.Milliseconds())
		}
	}
	for _, r := range results {
		if plain := findRun(results, fixed, r.size); plain != nil && r.kind != fixed && !r.kind.hasJobs() {
			fmt.Fprintf(w, "\n%v: %.2f times the CPU time of the fixed group\n", r, r.machineHour()/plain.machineHour())
		}
	}
}

// verdict is a figure with its upper limit.
type verdict struct {
	run, figure string
	value, most float64
}

func (v verdict) holds() bool { return v.value <= v.most }

// judge compares each run with the next smaller one of its kind. The smaller ones come first.
func judge(results []result) (all []verdict) {
	smaller := map[kind]result{}
	for _, r := range results {
		all = append(all, r.judgeCounts()...)
		if base, ok := smaller[r.kind]; ok {
			all = append(all, r.judgeGrowth(base)...)
		}
		smaller[r.kind] = r
		if base := findRun(results, booted, r.size); base != nil && r.kind == shipped {
			all = append(all, verdict{r.String(), "CPU time over that without a program", r.machineHour() / base.machineHour(), maxProgram})
		}
	}
	return all
}

// findRun returns nil if there was no such run.
func findRun(results []result, kind kind, size int) *result {
	i := slices.IndexFunc(results, func(other result) bool { return other.kind == kind && other.size == size })
	if i < 0 {
		return nil
	}
	return &results[i]
}

func (r result) judgeCounts() (all []verdict) {
	add := func(figure string, value, most float64) { all = append(all, verdict{r.String(), figure, value, most}) }
	add("creates beyond the machines needed", float64(r.created-r.needed), float64(r.excused))
	add("machines left", float64(r.left), 0)
	add("reports that the steady fleet lost", float64(r.phases[steady].refused+r.phases[steady].timedOut), 0) // or its CPU time is too low
	switch r.kind {
	case shipped:
		add("extra memory of a deploy, in archives", float64(r.phases[fetch].peakKB-r.phases[steady].residentKB)/(archiveSize>>10), maxArchives)
		add("reports that were late during a deploy", float64(r.lateReports+r.phases[deploy].timedOut+r.phases[fetch].timedOut), 0)
		fallthrough
	case fixed, checked, booted:
		add("bytes written by the steady fleet", float64(r.phases[steady].written), 0)
	case jobs:
		add("requests of a survey for a queue ten times as long", float64(r.queueRequests[1]), float64(r.queueRequests[0]))
	case overload:
		// The unit is the CPU time that the steady fleet takes in one interval, in which each machine reports.
		round := r.phases[steady].cpu.Seconds() / 3
		rate := func(p phase) float64 { return float64(r.phases[p].answered) / r.phases[p].wall.Seconds() }
		add("share of the reports that the starved service answers", rate(starve)/rate(steady), 0.9) // or it was not starved
		add("rounds of reports that status waits for", r.phases[starvedStatus].cpu.Seconds()/repeats/round, 0.25)
		add("rounds of reports that a create waits for", r.phases[starvedRent].cpu.Seconds()/round, 2)
		return all
	}
	add("reports that reloads refused or held too long", float64(r.phases[reloads].refused+r.phases[reloads].timedOut), 0)
	return all
}

func (r result) judgeGrowth(base result) []verdict {
	name := fmt.Sprint(r, " over ", base.size)
	moreKB := r.phases[steady].residentKB - base.phases[steady].residentKB
	all := []verdict{
		{name, "CPU time for a machine-hour", r.machineHour() / base.machineHour(), maxGrowth},
		{name, "resident kB for each further machine", float64(moreKB) / float64(r.size-base.size), maxKBPerMachine},
	}
	for _, p := range []phase{status, reload, restart} {
		ratio := r.phases[p].cpu.Seconds() / base.phases[p].cpu.Seconds()
		all = append(all, verdict{name, "CPU time of " + string(p), ratio, maxGrowth * float64(r.size) / float64(base.size)})
	}
	return all
}

// printVerdicts returns an error if a figure misses its target.
func printVerdicts(w io.Writer, all []verdict) error {
	missed := 0
	fmt.Fprintln(w)
	for _, v := range all {
		word := "ok  "
		if !v.holds() {
			word = "FAIL"
			missed++
		}
		fmt.Fprintf(w, "%s  %s: %s: %.3g, at most %.3g\n", word, v.run, v.figure, v.value, v.most)
	}
	if missed > 0 {
		return fmt.Errorf("%d of %d figures miss their targets", missed, len(all))
	}
	return nil
}
